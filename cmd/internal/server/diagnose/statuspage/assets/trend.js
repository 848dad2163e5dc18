// Line plots of the cluster's requests over time, with the newest period on the right.
import {$, ago, el, micros, number} from './format.js';

const periodsMin = 12;

function svg(tag, attributes, ...children) {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

// ceiling rounds up to 1, 2 or 5 times a power of ten.
function ceiling(n) {
  const power = 10 ** Math.floor(Math.log10(n));
  return power * [1, 2, 5, 10].find(factor => factor * power >= n);
}

class Trend {
  #figure;
  #format;
  #topMin;
  #series = [];
  #periods;
  #periodSeconds;
  #pointer = null; // how far the pointer is from the right edge, from 0 to 1

  constructor(selector, format, topMin) {
    this.#figure = $(selector);
    this.#format = format;
    this.#topMin = topMin;
    const plot = this.#part('.plot');
    plot.onpointermove = event => {
      const box = plot.getBoundingClientRect();
      this.#pointer = Math.max(0, Math.min(1, (box.right - event.clientX) / box.width));
      this.#showValues();
    };
    plot.onpointerleave = () => {
      this.#pointer = null;
      this.#showValues();
    };
  }

  #part(selector) {
    return this.#figure.querySelector(selector);
  }

  // Each series is [name, class, values], newest first. A null value leaves a gap.
  show(series, periodSeconds) {
    this.#series = series;
    this.#periodSeconds = periodSeconds;
    this.#periods = Math.max(series[0][2].length - 1, periodsMin);
    const top = ceiling(Math.max(this.#topMin, ...series.flatMap(([, , values]) => values)));
    const line = values => values.map((value, age) => {
      if (value === null) return '';
      const point = `${this.#periods - age} ${1 - value / top}`;
      return (values[age - 1] ?? null) === null ? `M${point}h0` : `L${point}`; // h0 draws a lone value as a dot
    }).join('');
    const paths = series.map(([, tone, values]) => svg('path', {class: tone, d: line(values)})).reverse();
    this.#part('svg').setAttribute('viewBox', `0 0 ${this.#periods} 1`);
    this.#part('svg').replaceChildren(...paths);
    this.#part('.y').replaceChildren(...[this.#format(top), this.#format(top / 2), '0'].map(text => el('span', '', text)));
    this.#part('.x').replaceChildren(el('span', '', ago(this.#periods * periodSeconds)), el('span', '', 'now'));
    this.#showValues();
  }

  // The legend has the values under the pointer, or else the newest.
  #showValues() {
    const age = Math.round((this.#pointer ?? 0) * this.#periods), marker = this.#part('.marker');
    marker.hidden = this.#pointer === null;
    marker.style.right = `${100 * age / this.#periods}%`;
    this.#part('.values').replaceChildren(
      age ? ago(age * this.#periodSeconds) : '',
      ...this.#series.map(([name, tone, values]) =>
        el('span', '', el('i', tone), `${name} `, el('b', '', (values[age] ?? null) === null ? '–' : this.#format(values[age])))));
  }
}

const reads = new Trend('#reads', micros, 1000), writes = new Trend('#writes', micros, 1000);
const errors = new Trend('#errors', rate => `${number(rate)}/s`, 1);

export function showTrends(view) {
  const {requests, nodes, heat: {periodSeconds}} = view;
  const withGaps = values => (values ?? []).map(value => value || null);
  const quantiles = ({median, p99}) => [['median', 'active', withGaps(median)], ['99%', 'warning', withGaps(p99)]];
  reads.show(quantiles(requests.reads), periodSeconds);
  writes.show(quantiles(requests.writes), periodSeconds);
  errors.show([['failed', 'critical', requests.failed ?? []], ['rejected', 'muted', requests.rejected ?? []]], periodSeconds);
  $('#contributors').textContent = requests.nodes < nodes.length ? `from ${requests.nodes} of ${nodes.length} nodes` : '';
}
