// The list of linked peers, whether their books equal ours, and the log of network events.
// Without witnesses, nothing else reveals a partition, so the list also has the unreachable peers.

import { $, clock, fill, make, write } from "./elements.js";
import { writeName } from "./names.js";
import { diagnosis } from "./standing.js";

const NEWS = 20;
// Events that report a state, which a later event ends.
const PASSING = ["PeerUp", "PeerDown", "CaughtUp", "FellBehind", "FinalityStalled", "FinalityResumed"];

export function drawPeers({ peer: latest, lost: isStale }) {
  const peer = isStale ? null : latest; // its links may have changed since
  const links = peer?.links ?? [];
  const own = { ...peer, isOwn: true };
  const lost = peer?.finality ? [] : (peer?.unreachable ?? []);
  const others = [...links, ...lost.map((other) => ({ ...other, isUnreachable: true }))];
  fill($("#peers ul"), peer ? [own, ...others] : [], {
    key: ({ peer_id }) => peer_id,
    create: () => make("li", {}, make("i"), make("span"), make("small")),
    show: (item, other) => (other.isUnreachable ? showUnreachable : showPeer)(item, other),
  });
  write($("#agreement"), peer ? agreement(links, lost) : "unknown");
}

export function addEvent({ event, text }) {
  const news = $("#peers ol");
  if (event === "FinalityStalled") text = `no trade becomes final: ${diagnosis(text)}`;
  news.prepend(make("li", { isPassing: PASSING.includes(event) }, make("time", {}, clock(Date.now())), ` ${text}`));
  while (news.children.length > NEWS) news.lastChild.remove();
}

// The page misses the events between two connections, so it cannot tell which states have ended.
export function dropPassingEvents() {
  for (const item of [...$("#peers ol").children]) if (item.isPassing) item.remove();
}

function showPeer(item, link) {
  const [mark, name, detail] = item.children;
  const equal = link.isOwn ? true : hasEqualBook(link);
  const [kind, words] = {
    true: ["same", "holds the same book"],
    false: ["other", "holds a different book"],
    null: ["unknown", "not compared yet"],
  }[equal];
  mark.className = `root ${kind}`;
  writeName(name, link);
  item.classList.toggle("own", !!link.isOwn);
  write(detail, equal === false ? "differs" : "");
  const about = link.isOwn ? "this peer" : `${words}${delay(link)}`;
  item.title = `${name.textContent}\n${link.peer_id}\n${about}`;
}

function showUnreachable(item, other) {
  const [mark, name, detail] = item.children;
  mark.className = "root unreachable";
  writeName(name, other);
  write(detail, "cut off");
  item.title = `${other.peer_id}\nhas crashed, or is beyond a partition with a book of its own`;
}

function delay({ round_trip_s: seconds }) {
  return seconds === null ? "" : `\nround trip ${Math.max(1, Math.round(seconds * 1000))} ms`;
}

// Return whether a peer's book equals ours, or null if unknown. Books are compared once a second
// while orders arrive. Until then, equal entries imply equal books.
function hasEqualBook({ book_equal: isEqual, entries_ahead: ahead, entries_behind: behind }) {
  return isEqual ?? (ahead === 0 && behind === 0 ? true : null);
}

function agreement(links, lost) {
  if (!links.length) return "no linked peers";
  if (lost.length) return `${links.length} linked, ${lost.length} cut off`;
  const others = links.filter((link) => hasEqualBook(link) === false).length;
  let books = links.every(hasEqualBook) ? "one book" : "comparing …";
  if (others) books = `${others} ${others === 1 ? "differs" : "differ"}`;
  return `${links.length + 1} peers, ${books}`;
}
