// Builds and updates elements. A string always becomes a text node, so no name or record can become markup.

/** @typedef {Node | string | number | null | undefined | false} Leaf */
/** @typedef {Leaf | readonly (Leaf | readonly Leaf[])[]} Child */
/** @typedef {(event: any) => unknown} Handler */
/** @typedef {Record<string, string | number | boolean | null | undefined | Handler>} Attributes */

/** @type {WeakMap<Element, Record<string, Handler>>} */
const handlers = new WeakMap();

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} [attributes] A function is an event handler, under a name such as `onclick`.
 * @param {...Child} children
 */
export function h(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * @template {HTMLElement | SVGElement} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  /** @type {Record<string, Handler>} */
  const own = {};
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") {
      own[name] = value;
    } else if (typeof value === "boolean" && !name.startsWith("aria-")) {
      element.toggleAttribute(name, value);
    } else if (value !== null && value !== undefined) {
      setAttribute(element, name, String(value));
    }
  }
  handlers.set(Object.assign(element, own), own);
  element.append(...nodes(children));
  return element;
}

/**
 * @param {Element} element
 * @param {string} name
 * @param {string} value
 */
function setAttribute(element, name, value) {
  if (name === "style" && (element instanceof HTMLElement || element instanceof SVGElement)) {
    // The content security policy forbids the attribute, but not the object model.
    element.style.cssText = value;
  } else {
    element.setAttribute(name, value);
  }
}

/** @param {Child[]} children */
function nodes(children) {
  return children
    .flat(2)
    .filter((child) => child !== null && child !== undefined && child !== false)
    .map((child) => (child instanceof Node ? child : new Text(String(child))));
}

/**
 * Makes these the children of `parent`, reusing the elements that it has, so that focus, selection, scrolling and
 * typed text survive a refresh. An element with `data-key` is reused only for that key, and one with `data-keep` is
 * left as it is. The children are consumed.
 * @param {Element} parent
 * @param {...Child} children
 */
export function render(parent, ...children) {
  const wanted = nodes(children);
  /** @type {Map<string, Node[]>} */
  const unmatched = new Map();
  for (const node of wanted) {
    if (!unmatched.get(keyOf(node))?.push(node)) unmatched.set(keyOf(node), [node]);
  }
  /** @type {Map<Node, ChildNode>} */
  const reused = new Map();
  for (const old of [...parent.childNodes]) {
    const node = unmatched.get(keyOf(old))?.shift();
    if (node) reused.set(node, old);
    else old.remove();
  }
  let next = parent.firstChild;
  for (const node of wanted) {
    const old = reused.get(node);
    if (old) update(old, node);
    if (old && old === next) next = old.nextSibling;
    else parent.insertBefore(old ?? node, next);
  }
}

/** @param {Node} node */
function keyOf(node) {
  return `${node.nodeName} ${node instanceof Element ? node.getAttribute("data-key") : ""}`;
}

/**
 * @param {Node} old
 * @param {Node} wanted
 */
function update(old, wanted) {
  if (!(old instanceof Element && wanted instanceof Element)) {
    if (old.nodeValue !== wanted.nodeValue) old.nodeValue = wanted.nodeValue;
    return;
  }
  if (old.hasAttribute("data-keep") && wanted.hasAttribute("data-keep")) return;
  for (const name of old.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (old.getAttribute(name) !== value) setAttribute(old, name, value);
  }
  const own = handlers.get(wanted) ?? {};
  const cleared = Object.keys(handlers.get(old) ?? {}).map((name) => [name, null]);
  handlers.set(Object.assign(old, Object.fromEntries(cleared), own), own);
  render(old, [...wanted.childNodes]);
}
