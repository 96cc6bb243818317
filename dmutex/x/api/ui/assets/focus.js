// Moves the focus to the details of the lock that the user has opened, and back when they close.

/** Focus remembers from where the user has opened the details. */
export class Focus {
  /** @type {Element | null} */
  #opener = null;
  #details;
  #title;
  #fallback;

  /**
   * @param {HTMLElement} details the section of the selected lock
   * @param {HTMLElement} title its heading
   * @param {HTMLElement} fallback receives the focus if the lock's link has disappeared meanwhile
   */
  constructor(details, title, fallback) {
    this.#details = details;
    this.#title = title;
    this.#fallback = fallback;
  }

  /** enter must follow the display of the details. */
  enter() {
    if (!this.#details.contains(document.activeElement)) this.#opener = document.activeElement;
    this.#title.focus({ preventScroll: true });
  }

  /** leave must precede their removal. It does nothing if the user has moved on. */
  leave() {
    if (!this.#details.contains(document.activeElement)) return;
    const opener = this.#opener;
    const canReturn = opener instanceof HTMLElement && opener !== document.body && opener.checkVisibility();
    (canReturn ? opener : this.#fallback).focus();
  }
}
