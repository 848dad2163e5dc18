// Updates elements in place, so that what has not changed keeps the user's focus and selection.

// keyed marks an element as the same item from one update to the next, wherever it then stands among its siblings.
export function keyed(key, element) {
  element.dataset.key = key;
  return element;
}

const identity = node => `${node.nodeName} ${node.dataset?.key ?? ''}`;

// patch gives an element new children. It reuses old ones of the same tag and key, in their order.
export function patch(element, ...children) {
  const old = new Map();
  for (const node of element.childNodes) old.set(identity(node), [...old.get(identity(node)) ?? [], node]);
  const wanted = children.map(child => {
    const fresh = child instanceof Node ? child : new Text(child), reused = old.get(identity(fresh))?.shift();
    return reused ? update(reused, fresh) : fresh;
  });
  for (const unused of [...old.values()].flat()) unused.remove();
  arrange(element, wanted);
}

function update(node, fresh) {
  if (node instanceof Text) {
    if (node.data !== fresh.data) node.data = fresh.data;
    return node;
  }
  for (const name of node.getAttributeNames()) if (!fresh.hasAttribute(name)) node.removeAttribute(name);
  for (const {name, value} of fresh.attributes) {
    // The page's policy forbids setting a style as an attribute.
    if (name === 'style') node.style.cssText = fresh.style.cssText;
    else if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  node.onclick = fresh.onclick;
  patch(node, ...fresh.childNodes);
  return node;
}

// arrange moves the others around the child that is in use, because a node that moves loses its focus and selection.
function arrange(element, wanted) {
  if (!wanted.length) return;
  const inUse = node => node.contains(document.activeElement) || getSelection().containsNode(node, true);
  const fixed = Math.max(0, wanted.findIndex(inUse));
  if (wanted[fixed].parentNode !== element) element.prepend(wanted[fixed]);
  for (let i = fixed - 1; i >= 0; i--) if (wanted[i].nextSibling !== wanted[i + 1]) wanted[i + 1].before(wanted[i]);
  for (let i = fixed + 1; i < wanted.length; i++) if (wanted[i].previousSibling !== wanted[i - 1]) wanted[i - 1].after(wanted[i]);
}
