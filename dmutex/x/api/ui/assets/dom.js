// Updates the page in place. Names and labels come from other nodes, so they are only ever inserted
// as text.

export function setText(e, text) {
  if (e.textContent !== text) e.textContent = text;
}

/** setName is like setText, and lets a line end between the parts of a path or a host name. */
export function setName(e, text) {
  if (e.textContent !== text) e.replaceChildren(...text.split(/(?<=[./_])/).flatMap((part, i) => (i ? [make("wbr"), part] : part)));
}

export function make(tag, className, text) {
  const e = document.createElement(tag);
  if (className) e.className = className;
  if (text !== undefined) e.textContent = text;
  return e;
}

/** cells returns a row of a table with a cell for each class. The tag is that of the first cell. */
export function cells(tag, ...classes) {
  const row = make("tr");
  classes.forEach((c, i) => {
    const cell = make(i === 0 ? tag : "td", c);
    if (tag === "th" && i === 0) cell.scope = "row";
    row.append(cell);
  });
  return row;
}

/**
 * sync updates an element to have one child for each item. It reuses the child with the item's key, so
 * that the focus and the text selection survive. The focus of a removed child passes to the one in its place.
 */
export function sync(parent, items, key, fresh, update) {
  const children = new Map([...parent.children].map((child) => [child.dataset.key, child]));
  const wanted = new Set(items.map(key));
  const place = [...parent.children].findIndex((child) => child.contains(document.activeElement));
  const focused = parent.children[place];
  for (const child of [...parent.children]) {
    if (!wanted.has(child.dataset.key) || children.get(child.dataset.key) !== child) child.remove();
  }
  let at = parent.firstElementChild;
  for (const item of items) {
    let child = children.get(key(item));
    children.delete(key(item));
    if (!child) {
      child = fresh(item);
      child.dataset.key = key(item);
    }
    if (child === at || child === focused) at = child.nextElementSibling; // Moving it would end the focus.
    else parent.insertBefore(child, at);
    update(child, item);
  }
  if (focused && !focused.isConnected) (parent.children[place] ?? parent.lastElementChild)?.querySelector("a, summary")?.focus({ preventScroll: true });
}

/** fill is like sync for items that have no identity. */
export function fill(parent, tag, items, update) {
  while (parent.children.length > items.length) parent.lastElementChild.remove();
  items.forEach((item, i) => update(parent.children[i] ?? parent.appendChild(make(tag)), item));
}
