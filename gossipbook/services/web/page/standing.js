// The status line of a peer that responds: whether its prices are current, and become final.

const TENTATIVE = "New trades may be rolled back.";
// How the remedy in a stall's message begins. A full stop alone may belong to a name: "Dr. Ng".
const REMEDY =
  /\. (?:Check this|Wait[,;]|Waiting cannot|(?:Start|Repair) the|Upgrade them|Open a TCP|Run `)/;

// Return the status line, and whether it is a warning.
export function describeStanding(peer) {
  const { finality, stall } = peer;
  const stalled = stall ? `Not final: ${diagnosis(stall)}. ` : "";
  const isCutOff = !peer.caught_up && !peer.links.length;
  if (isCutOff) return [`Cut off: no other peer is reachable. ${stalled}${TENTATIVE}`, true];
  if (!peer.caught_up)
    return [`This peer is still catching up. ${stalled}Prices may be stale.`, true];
  if (!finality) return ["Without witnesses, no trade here is ever final.", false];
  if (stall) return [`${stalled}${TENTATIVE}`, true];
  const { present, unlinked, needed } = finality;
  // A peer that is not a witness needs no links to those that may be online.
  if (present + unlinked < needed)
    return [`Not final: ${present} of ${needed} needed witnesses reachable. ${TENTATIVE}`, true];
  return ["", false];
}

// Return the cause and the missing witnesses. The message's later sentences are for an operator.
function diagnosis(stall) {
  return stall.message.split(REMEDY)[0].replace("no trade becomes final: ", "");
}
