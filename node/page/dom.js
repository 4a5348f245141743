// Builds elements, and updates the document in place. Strings only ever become text nodes or attribute values.

const SVG = "http://www.w3.org/2000/svg";

export const byId = (id) => document.getElementById(id);

/**
 * An HTML element, such as `html("p.muted", { title }, "text")`. The attributes are optional. Attributes and children
 * that are null, undefined or false are left out.
 */
export const html = (selector, ...content) => build((tag) => document.createElement(tag), selector, content);

/** An SVG element, with the arguments of `html`. */
export const svg = (selector, ...content) => build((tag) => document.createElementNS(SVG, tag), selector, content);

/**
 * Gives `parent` these children. It changes only what differs, so focus, selection and scroll positions survive.
 * Elements are matched by tag and `data-key`, in order. Listeners belong on the parent.
 *
 * Selected text is not updated. Text that must never be out of date belongs in an element that has it as its key.
 */
export function render(parent, ...children) {
  patchChildren(parent, nodesOf(children));
}

/** Tells screen readers, unless it repeats the last announcement. */
export function announce(text) {
  render(byId("announcement"), text);
}

function build(create, selector, content) {
  const [tag, ...classes] = selector.split(".");
  const element = create(tag);
  const { style = {}, class: variant, ...attributes } = content[0]?.constructor === Object ? content.shift() : {};
  element.classList.add(...[...classes, variant].flat().filter(Boolean));
  for (const [name, value] of Object.entries(attributes)) {
    if (isPresent(value)) element.setAttribute(name, value === true ? "" : value);
  }
  // The content security policy forbids the attribute `style`, but not its object.
  for (const [name, value] of Object.entries(style)) element.style.setProperty(name, value);
  element.append(...nodesOf(content));
  return element;
}

const isPresent = (value) => value !== null && value !== undefined && value !== false;

function nodesOf(children) {
  const present = children.flat(Infinity).filter(isPresent);
  return present.map((child) => (child instanceof Node ? child : document.createTextNode(child)));
}

const identity = (node) => `${node.nodeName} ${node.dataset?.key ?? ""}`;

function patchChildren(parent, wanted) {
  const unused = Map.groupBy(parent.childNodes, identity);
  const children = wanted.map((node) => {
    const existing = unused.get(identity(node))?.shift();
    return existing ? patch(existing, node) : node;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  // Moving an element takes its focus, so the others move around the focused one.
  const anchor = children.findIndex((node) => node.contains(document.activeElement));
  children.forEach((node, index) => {
    if (index === anchor) {
      while (parent.childNodes[index] !== node) parent.append(parent.childNodes[index]);
    } else if (parent.childNodes[index] !== node) {
      parent.insertBefore(node, parent.childNodes[index] ?? null);
    }
  });
}

function patch(node, wanted) {
  if (node instanceof Text) {
    if (node.data !== wanted.data && !isSelected(node)) node.data = wanted.data;
  } else if (!node.isEqualNode(wanted)) {
    patchAttributes(node, wanted);
    patchChildren(node, [...wanted.childNodes]);
  }
  return node;
}

function patchAttributes(element, wanted) {
  for (const name of element.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) element.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (element.getAttribute(name) === value) continue;
    if (name === "style") element.style.cssText = value;
    else element.setAttribute(name, value);
  }
}

function isSelected(node) {
  const selection = getSelection();
  return !selection.isCollapsed && selection.containsNode(node, true);
}
