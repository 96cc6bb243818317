// Shows durations that keep counting between two responses of the agent.

import { setText } from "./dom.js";
import { duration } from "./format.js";

/** Clocks uses the monotonic clock, because the browser's wall clock may be wrong. */
export class Clocks {
  /** @type {Map<Element, { ms: number, at: number, write: (ms: number) => string }>} */
  #running = new Map();

  /**
   * set lets an element count up from the value that the agent has reported.
   * @param {Element} e
   * @param {number} ms
   * @param {(ms: number) => string} write
   */
  set(e, ms, write = duration) {
    this.#running.set(e, { ms, at: performance.now(), write });
    setText(e, write(ms));
  }

  /**
   * setPlain shows a text that does not count.
   * @param {Element} e
   * @param {string} text
   */
  setPlain(e, text) {
    this.#running.delete(e);
    setText(e, text);
  }

  /** tick updates all elements. */
  tick() {
    for (const [e, { ms, at, write }] of this.#running) {
      if (e.isConnected) setText(e, write(ms + performance.now() - at));
      else this.#running.delete(e);
    }
  }
}
