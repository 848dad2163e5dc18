// Three plots on one key axis: size by leader, a lane of replicas for each node, and load over time.
import {$, ago, bound, bytes, count, el, isDead, nodeColor, number, zoneHeading} from './format.js';

const gutter = 86, titleHeight = 26, sizeHeight = 64, laneHeight = 16, zoneHeight = 18, heatHeight = 192, axisHeight = 24;
const periodsMin = 12;
const ramp = [[20, 24, 52], [74, 42, 122], [170, 58, 120], [240, 120, 74], [253, 232, 150]];

function heatColor(fraction) {
  const at = fraction * (ramp.length - 1), i = Math.min(Math.floor(at), ramp.length - 2);
  return `rgb(${ramp[i].map((low, channel) => Math.round(low + (ramp[i + 1][channel] - low) * (at - i)))})`;
}

const theme = name => getComputedStyle(document.body).getPropertyValue(`--${name}`);

export class Chart {
  #canvas = $('#chart canvas');
  #ctx = this.#canvas.getContext('2d');
  #view;
  #columns = [];
  #width;
  #heatTop;
  #periods;
  #anchor = null; // the column where a drag began

  // zoom is called with the ids of the first and last region that the user selects.
  constructor(zoom) {
    const canvas = this.#canvas;
    canvas.onpointermove = event => this.#hover(event);
    canvas.onpointerleave = canvas.onpointercancel = () => this.#leave();
    canvas.onpointerdown = event => {
      if (event.button !== 0 || !this.#columns.length) return;
      this.#anchor = this.#columnAt(event);
      canvas.setPointerCapture(event.pointerId);
    };
    canvas.onpointerup = event => {
      if (this.#anchor === null) return;
      const [from, to] = this.#dragged(event);
      this.#leave();
      zoom(this.#columns[from].first, this.#columns[to].last);
    };
    const redraw = () => this.#view && this.show(this.#view);
    addEventListener('resize', redraw);
    matchMedia('(prefers-color-scheme: dark)').onchange = redraw;
    $('#ramp').style.background = `linear-gradient(to right, ${ramp.map(color => `rgb(${color})`)})`;
  }

  show(view) {
    if (this.#anchor !== null) return; // keep the columns still under a drag
    this.#view = view;
    this.#columns = view.columns ?? [];
    const lanesTop = 2 * titleHeight + sizeHeight, zones = view.nodes.filter((_, n) => zoneHeading(view.nodes, n)).length;
    this.#heatTop = lanesTop + view.nodes.length * laneHeight + zones * zoneHeight + titleHeight;
    this.#periods = Math.max(view.heat.periods.length, periodsMin);
    const height = this.#heatTop + heatHeight + axisHeight;
    this.#canvas.style.height = `${height}px`;
    this.#width = this.#canvas.clientWidth;
    this.#canvas.width = this.#width * devicePixelRatio;
    this.#canvas.height = height * devicePixelRatio;
    this.#ctx.scale(devicePixelRatio, devicePixelRatio);
    this.#drawSizes(titleHeight);
    this.#drawLanes(lanesTop);
    this.#drawHeat(this.#heatTop);
    this.#drawAxis(this.#heatTop + heatHeight);
    const perColumn = this.#columns[0]?.regions > 1 ? `, ${this.#columns[0].regions} per column` : '';
    $('#selection').textContent = `${number(view.selected)} of ${count(view.regions, 'region')}${perColumn} · click or drag to zoom`;
  }

  #x(column) {
    return Math.round(gutter + column * (this.#width - gutter) / this.#columns.length);
  }

  // box is a column's rectangle, with a gap to its neighbor if there is room.
  #box(column, top, height) {
    const gap = Math.min(2, Math.floor((this.#width - gutter) / this.#columns.length / 5));
    return [this.#x(column), top, this.#x(column + 1) - this.#x(column) - gap, height];
  }

  #fill(color, box, opacity = 1) {
    this.#ctx.fillStyle = color;
    this.#ctx.globalAlpha = opacity;
    this.#ctx.fillRect(...box);
    this.#ctx.globalAlpha = 1;
  }

  // text drops the beginning of what does not fit: neighboring keys and node names differ at the end.
  #text(text, x, y, width, {align = 'left', font = `12px ${theme('sans')}`, color = 'muted'} = {}) {
    Object.assign(this.#ctx, {font, textAlign: align, textBaseline: 'middle', fillStyle: theme(color)});
    while ([...text].length > 2 && this.#ctx.measureText(text).width > width) text = `…${[...text].slice(2).join('')}`;
    this.#ctx.fillText(text, x, y);
  }

  #title(text, top) {
    this.#text(text, gutter, top - 10, Infinity, {font: `500 12px ${theme('sans')}`, color: 'text'});
  }

  #label(text, y, color) {
    this.#text(text, gutter - 10, y, gutter - 10, {align: 'right', color});
  }

  #drawSizes(top) {
    const peak = Math.max(0, ...this.#columns.map(c => c.bytes)), bottom = top + sizeHeight;
    this.#title('Estimated size on disk, colored by leader', top);
    if (peak) this.#label(bytes(peak), top + 6);
    else if (!this.#columns.some(c => c.noQuorum)) this.#text('No data has been measured yet.', gutter, top + sizeHeight / 2, Infinity);
    this.#label('0', bottom - 5);
    this.#fill(theme('line'), [gutter, bottom, this.#width - gutter, 1]);
    this.#columns.forEach((column, i) => {
      let y = bottom;
      if (column.noQuorum) this.#drawOutage(this.#box(i, top, sizeHeight + 4), column.noQuorum === column.regions ? 'size unknown' : '');
      this.#view.nodes.forEach((node, n) => {
        const height = (column.nodes[node.id]?.bytes ?? 0) / (peak || 1) * sizeHeight;
        y -= height;
        this.#fill(nodeColor(n), this.#box(i, y, height));
      });
    });
  }

  // drawOutage marks an area without a quorum. It is pale, so that it does not read as a bar or as load.
  #drawOutage([x, y, width, height], text) {
    this.#fill(theme('critical'), [x, y, width, height], 0.15);
    this.#fill(theme('critical'), [x, y + height - 3, width, 3]);
    if (width > 80 && height > 14) this.#text(text, x + width / 2, y + height / 2 - 1, width, {align: 'center', color: 'critical'});
  }

  #drawLanes(top) {
    this.#title('Replicas', top);
    const {nodes} = this.#view, hatching = this.#hatching();
    let y = top;
    nodes.forEach((node, n) => {
      const heading = zoneHeading(nodes, n), dead = isDead(node);
      if (heading) {
        this.#text(heading, gutter, y + zoneHeight / 2, this.#width - gutter, {font: `11px ${theme('sans')}`});
        y += zoneHeight;
      }
      this.#label(dead ? `${node.name} ×` : node.name, y + laneHeight / 2 - 1, dead ? 'critical' : 'muted');
      this.#ctx.setLineDash(dead ? [] : [3, 2]);
      this.#columns.forEach((column, i) => {
        const share = column.nodes[node.id], box = this.#box(i, y, laneHeight - 2);
        if (!share) return;
        if (dead) this.#fill(hatching, box);
        else this.#fill(nodeColor(n), box, (0.25 * (share.replicas - share.uncopied) + 0.75 * share.leaders) / column.regions);
        this.#ctx.strokeStyle = theme(dead ? 'critical' : share.uncopied ? 'warning' : 'text');
        if (dead ? box[2] > 8 : share.changing) this.#ctx.strokeRect(box[0] + 0.5, box[1] + 0.5, box[2] - 1, box[3] - 1);
      });
      y += laneHeight;
    });
  }

  // hatching is the fill of a dead node's replicas.
  #hatching() {
    const size = 5, tile = Object.assign(document.createElement('canvas'), {width: size, height: size}), ctx = tile.getContext('2d');
    ctx.fillStyle = theme('critical');
    for (let i = 0; i < size; i++) ctx.fillRect(i, size - 1 - i, 1, 1);
    return this.#ctx.createPattern(tile, 'repeat');
  }

  #drawHeat(top) {
    const {periods, periodSeconds, nodes} = this.#view.heat, members = this.#view.nodes.length;
    const peak = Math.max(10, ...periods.map(loads => Math.max(0, ...(loads ?? []))));
    const y = age => top + Math.round(age * heatHeight / this.#periods * devicePixelRatio) / devicePixelRatio;
    this.#title(nodes < members ? `Load over time, from ${nodes} of ${members} nodes` : 'Load over time', top);
    this.#fill(theme('page'), [gutter, top, this.#width - gutter, heatHeight]);
    this.#fill(heatColor(0), [gutter, top, this.#width - gutter, y(periods.length) - top]);
    this.#columns.forEach((column, i) => {
      let load = 0; // where periods share a pixel, the busiest shows
      periods.forEach((loads, age) => {
        load = Math.max(load, loads?.[i] ?? 0);
        if (!load || y(age + 1) === y(age)) return;
        // The square root keeps moderate load visible beside a hot spot.
        this.#fill(heatColor(Math.sqrt(load / peak)), [this.#x(i), y(age), this.#x(i + 1) - this.#x(i), y(age + 1) - y(age)]);
        load = 0;
      });
      if (!column.noQuorum) return;
      const outage = Math.max(1, Math.min(Math.round((column.noQuorumSeconds ?? 0) / periodSeconds), periods.length));
      const box = [this.#x(i), top, this.#x(i + 1) - this.#x(i), Math.max(y(outage) - top, 6)], whole = column.noQuorum === column.regions;
      if (whole) this.#fill(theme('card'), box); // otherwise the column's other regions have load to show
      this.#drawOutage(box, whole ? 'no quorum' : '');
    });
    const step = [15, 30, 60, 120, 300, 600].find(seconds => 5 * seconds >= this.#periods * periodSeconds) / periodSeconds;
    this.#label('now', top + 6);
    for (let age = step; age <= this.#periods; age += step) this.#label(ago(age * periodSeconds), y(age));
    $('#peak').textContent = `${number(peak)} requests/s`;
  }

  #drawAxis(top) {
    const step = Math.ceil(this.#columns.length / Math.max(1, Math.floor((this.#width - gutter) / 180)));
    for (let i = 0; i < this.#columns.length; i += step) {
      const room = Math.min(this.#x(i + step), this.#width) - this.#x(i) - 14;
      if (room < 80) break;
      this.#fill(theme('muted'), [this.#x(i), top, 1, 18]);
      const {start} = this.#columns[i];
      // The beginning of the tail tells a key from its neighbors, so that must stay in view.
      const tail = [...start?.tail ?? ''], fits = Math.floor(room / 7) - 2;
      const text = start ? start.head + tail.slice(0, fits).join('') + (tail.length > fits ? '…' : '') : '(first key)';
      this.#text(text, this.#x(i) + 5, top + 13, room, {font: `11px ${theme('mono')}`});
    }
  }

  #columnAt(event) {
    const n = this.#columns.length;
    return Math.max(0, Math.min(n - 1, Math.floor((event.offsetX - gutter) / (this.#width - gutter) * n)));
  }

  #dragged(event) {
    const at = this.#columnAt(event);
    return [at, this.#anchor ?? at].sort((a, b) => a - b);
  }

  #leave() {
    this.#anchor = null;
    $('#cursor').hidden = $('#tooltip').hidden = true;
  }

  #hover(event) {
    const i = this.#columnAt(event), column = this.#columns[i];
    if (!column) return;
    const {nodes, heat} = this.#view, cursor = $('#cursor'), tooltip = $('#tooltip');
    const age = Math.max(0, Math.floor((event.offsetY - this.#heatTop) / heatHeight * this.#periods));
    const leaders = nodes.filter(n => column.nodes[n.id]?.leaders).map(n => n.name).join(', ');
    const dead = nodes.filter(n => column.nodes[n.id] && isDead(n)).map(n => n.name).join(', ');
    const uncopied = nodes.filter(n => column.nodes[n.id]?.uncopied).map(n => n.name).join(', ');
    tooltip.replaceChildren(
      el('b', '', column.regions > 1 ? count(column.regions, 'region') : `Region ${column.first}`),
      el('p', '', 'from ', bound(column.start, 'the first key')),
      el('p', '', 'to ', bound(column.end, 'the end')),
      el('p', '', leaders ? `${bytes(column.bytes)}, led by ${leaders}` : 'no known leader'),
      el('p', '', age < heat.periods.length ? `${number(heat.periods[age]?.[i] ?? 0)} requests/s, ${ago((age + 1) * heat.periodSeconds)}` : ''),
      el('p', 'warning', uncopied && `not yet copied to ${uncopied}`),
      el('p', 'critical', dead && `dead replicas on ${dead}`),
      el('p', 'critical', column.noQuorum ? `no quorum in ${count(column.noQuorum, 'region')}` : ''));
    cursor.hidden = tooltip.hidden = false;
    tooltip.style.left = `${Math.max(0, Math.min(event.offsetX + 16, this.#width - tooltip.offsetWidth))}px`;
    tooltip.style.top = `${event.offsetY + 16}px`;
    const [from, to] = this.#dragged(event);
    cursor.style.left = `${this.#x(from)}px`;
    cursor.style.width = `${this.#x(to + 1) - this.#x(from)}px`;
  }
}
