// The status line of a peer that responds: whether its prices are current, and become final.

import { nameOf } from "./names.js";

const MAX_NAMED = 3;
const TENTATIVE = "New trades may be rolled back.";
const HOST_AWAY = "the host is away, and orders count when it returns";
// How the remedy in a stall's message begins. A full stop alone may belong to a name: "Dr. Ng".
const REMEDY =
  /\. (?:An order counts|Check this|Wait[,;]|Waiting cannot|(?:Start|Repair) the|Upgrade them|Open a TCP|Run `)/;

// Return the status line, and whether it is a warning.
export function describeStanding(peer) {
  const { finality, stall } = peer;
  if (!finality) return describeWithoutWitnesses(peer);
  // Without a link, a guest cannot tell whether the host has left or its own connection is down.
  if (finality.witnesses === 1 && !finality.present && !peer.links.length)
    return [`Cut off: ${HOST_AWAY}. If it runs, check your connection. ${TENTATIVE}`, true];
  const stalled = stall ? `Not final: ${diagnosis(stall.message)}. ` : "";
  const isCutOff = !peer.caught_up && !peer.links.length;
  if (isCutOff) return [`Cut off: no other peer is reachable. ${stalled}${TENTATIVE}`, true];
  if (!peer.caught_up)
    return [`This peer is still catching up. ${stalled}Prices may be stale.`, true];
  if (stall) return [`${stalled}${TENTATIVE}`, true];
  const { present, unlinked, needed } = finality;
  // A peer that is not a witness needs no links to those that may be online.
  if (present + unlinked >= needed) return ["", false];
  const cause = needed === 1 ? HOST_AWAY : `${present} of ${needed} needed witnesses reachable`;
  return [`Not final: ${cause}. ${TENTATIVE}`, true];
}

// A peer cannot tell a partition from a crash of the others, so it says only that books may differ.
function describeWithoutWitnesses({ caught_up, links, unreachable }) {
  const mayDiffer = `books may differ. ${TENTATIVE}`;
  if (!links.length && caught_up) return [`No other peer is linked: ${mayDiffer}`, true];
  if (!links.length) return [`Cut off from all peers: ${mayDiffer}`, true];
  if (unreachable.length) return [`Cut off from ${listed(unreachable)}: ${mayDiffer}`, true];
  if (!caught_up) return ["This peer is still catching up. Prices may be stale.", true];
  return ["Trades are tentative: an order that arrives late can roll them back.", false];
}

function listed(peers) {
  if (peers.length > MAX_NAMED) return `${peers.length} peers`;
  return new Intl.ListFormat("en-GB").format(peers.map(nameOf).sort());
}

// Return a stall's cause and the missing witnesses. The rest of its message is for an operator.
export function diagnosis(message) {
  return message.split(REMEDY)[0].replace(/^no trade becomes final: (.*?; (?=the host ))?/, "");
}
