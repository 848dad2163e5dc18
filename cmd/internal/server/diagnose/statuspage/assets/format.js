// el builds an element. Strings become text nodes: nothing on this page is ever parsed as markup.
export function el(tag, className, ...children) {
  const element = document.createElement(tag);
  element.className = className;
  element.append(...children);
  return element;
}

export const $ = selector => document.querySelector(selector);

export const number = n => n.toLocaleString('en-US', {maximumFractionDigits: n < 10 ? 1 : 0});

export const count = (n, noun) => `${number(n)} ${noun}${n === 1 ? '' : 's'}`;

export function bytes(n) {
  const unit = Math.min(Math.floor(Math.log2(Math.max(n, 1)) / 10), 4);
  const scaled = Math.round(10 * n / 1024 ** unit) / 10; // as the commands print sizes
  return `${scaled.toFixed(unit && scaled < 10 ? 1 : 0)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][unit]}`;
}

export const micros = n => n < 1e6 ? `${Number((n / 1000).toPrecision(2))} ms` : `${number(n / 1e6)} s`;

export const ago = seconds => seconds < 120 ? `${seconds} s ago` : `${number(seconds / 60)} min ago`;

// clock shows the date too, unless it is that of now.
export const clock = (time, now) => time.toDateString() === now.toDateString() ? time.toLocaleTimeString() : time.toLocaleString();

// keyCode shows a quoted key. Where it does not fit, the head gives way first, since the tail tells it from its neighbors.
export function keyCode({head, tail}) {
  const code = el('code', '', el('span', head.length > 8 ? 'head' : 'whole', head), el('span', 'tail', tail));
  code.style.setProperty('--tail', `${[...tail].length}ch`);
  return Object.assign(code, {title: head + tail});
}

// bound shows a region's start or end key, or a word if it has none.
export const bound = (key, word) => key ? keyCode(key) : el('span', 'note', word);

// Red is left out, because it marks a lost quorum.
const palette = ['#3b6fd4', '#14957f', '#d98a1f', '#8a5cd0', '#2ba6cf', '#7c9a2c', '#c760a5', '#8d7355', '#66758f'];

export const nodeColor = index => palette[index % palette.length];

// The peers of a stalled node treat it as down.
export const isDead = node => node.health === 'down' || node.health === 'stalled';

// zoneHeading returns the heading that precedes a node, or '' if it continues a zone. Nodes arrive sorted by zone.
export function zoneHeading(nodes, index) {
  const {zone} = nodes[index];
  if (!nodes[0].zone || index > 0 && zone === nodes[index - 1].zone) return '';
  return zone ? `Zone ${zone}` : 'No known zone';
}
