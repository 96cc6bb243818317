// Keeps a late response from replacing a newer one.

/** Requests orders the requests for one part of the page. */
export class Requests {
  #asked = 0; // the number of requests so far
  #answered = 0; // the latest request that has its response

  /** Whether the latest request has its response. */
  get isIdle() {
    return this.#answered === this.#asked;
  }

  /**
   * follow passes a response to use, unless that of a later request has come first.
   * @template T
   * @param {Promise<T> | T} response
   * @param {(response: T) => void} use
   */
  async follow(response, use) {
    const mine = ++this.#asked;
    const answer = await response;
    if (mine < this.#answered) return;
    this.#answered = mine;
    use(answer);
  }
}
