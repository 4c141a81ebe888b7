// The symbols of a family, and the hours of its slots: wire.md section 3.
const MINUTE = 60000n;

export class Family {
  constructor(symbol, every, ahead, offset) {
    Object.assign(this, { prefix: symbol.toString().slice(0, -1), every, ahead, offset });
  }

  /** The number of slots that are kept. */
  get kept() {
    return Number(2n * this.ahead + MINUTE / this.every);
  }

  has(suffix) {
    if (this.every) return this.closeOf(suffix) !== null;
    return suffix !== "" && this.prefix.length + suffix.length <= 32;
  }

  /** The close of the slot with this name, or null if there is none. */
  closeOf(suffix) {
    const date = new Date(`${suffix}Z`);
    const length = this.every % MINUTE || this.offset % MINUTE ? 19 : 16;
    if (date.toJSON()?.slice(0, length) !== suffix) return null;
    const close = BigInt(date.getTime());
    return close >= 1n && close < 2n ** 47n && close % this.every === this.offset ? close : null;
  }

  isOpen(suffix, time) {
    const close = this.closeOf(suffix);
    return close - this.ahead * this.every <= time && time < close;
  }
}
