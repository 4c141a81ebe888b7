// Links over TLS, on loopback only: wire.md section 19.
import crypto from "node:crypto";
import { once } from "node:events";
import tls from "node:tls";
import { decode, EMPTY, encode, join, need, pack, verify } from "./codec.mjs";

const HOST = "127.0.0.1";
const [DIALLER, LISTENER] = [0, 1];
const VERSION = 6;
const PROCESS = crypto.randomBytes(8);
const framed = (bytes) => join(pack(bytes.length, 4), bytes);

async function* readFrames(socket) {
  let buffer = EMPTY;
  for await (const data of socket) {
    buffer = join(buffer, data);
    while (buffer.length >= 4) {
      const size = buffer.readUInt32BE();
      need(size <= 262144, "a frame is too long");
      if (buffer.length < 4 + size) break;
      yield buffer.subarray(4, 4 + size);
      buffer = buffer.subarray(4 + size);
    }
  }
}

async function* readMessages(frames) {
  for await (const frame of frames) {
    need(frame[0] === VERSION, "another link version");
    yield decode(frame.subarray(1));
  }
}

async function handshake(socket, role, certificate, { genesis, key }) {
  socket.setNoDelay().on("error", () => {}); // the reader reports errors
  const frames = readFrames(socket);
  const send = (...item) => socket.write(framed(encode(item)));
  const receive = async (kind) => {
    const { value: frame } = await frames.next();
    const value = frame && decode(frame);
    need(value?.[0] === kind, value ? `refused for reason ${value[1]}` : "closed in the handshake");
    return value;
  };
  const nonce = join(PROCESS, crypto.randomBytes(24));
  const ours = [0, [VERSION], genesis.id, key.id, nonce, EMPTY, EMPTY];
  if (role === DIALLER) send(...ours);
  const theirs = await receive(0n);
  const [, versions, network, id] = theirs;
  need(versions.join() === `${VERSION}` && network.equals(genesis.id), "another network or version");
  need(
    genesis.members.length === 0 || genesis.members.some((member) => member.equals(id)),
    "not a member",
  );
  const hellos = (role === DIALLER ? [ours, theirs] : [theirs, ours]).map((hello) =>
    framed(encode(hello)),
  );
  const fingerprint = crypto.createHash("sha256").update(certificate.raw).digest();
  const signed = (by) => join("gossipbook/1 link\0", pack(by, 1), fingerprint, hellos);
  if (role === LISTENER) {
    send(...ours);
    send(1, key.sign(signed(role)));
  }
  need(verify(id, signed(1 - role), (await receive(1n))[1]), "a bad proof");
  if (role === DIALLER) send(1, key.sign(signed(role)));
  const sendMessage = (...item) => socket.write(framed(join(pack(VERSION, 1), encode(item))));
  return { id, messages: readMessages(frames), send: sendMessage, socket };
}

export async function dial(peer, port) {
  const socket = tls.connect({
    host: HOST,
    port,
    minVersion: "TLSv1.3",
    rejectUnauthorized: false,
  });
  await once(socket, "secureConnect");
  peer.serve(await handshake(socket, DIALLER, socket.getPeerCertificate(), peer));
}

/** `pem` has a private key and its certificate, which Node.js cannot create. */
export async function listen(peer, pem) {
  const server = tls.createServer({ key: pem, cert: pem, minVersion: "TLSv1.3" }, (socket) =>
    handshake(socket, LISTENER, socket.getCertificate(), peer).then(
      (link) => peer.serve(link),
      () => socket.destroy(),
    ),
  );
  await once(server.listen(0, HOST), "listening");
  return server.address().port;
}
