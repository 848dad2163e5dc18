// The sizes of a prefix's children. A scan reads every key, so it runs only when the user asks.
import {$, bytes, el, number} from './format.js';
import {clipped, table} from './panels.js';

let request;

const link = (prefix, content) => Object.assign(el('button', '', content), {type: 'button', onclick: () => measure(prefix)});

// path links to the prefix's ancestors. An escape never contains a slash.
function path(prefix) {
  const segments = prefix.match(/.[^/]*\/?/g) ?? [];
  return [link('', 'all keys'), ...segments.map((text, i) => link(segments.slice(0, i + 1).join(''), el('code', '', text)))];
}

// A tenant's fields are absent when they are zero.
const used = (amount, limit) => `${Math.round(100 * (amount ?? 0) / limit)}% of `;
const limitColumns = [
  ['Quota', 'number', r => r.tenant?.size ? used(r.tenant.live_bytes ?? r.liveBytes, r.tenant.size) + bytes(r.tenant.size) : ''],
  ['Rate', 'number', r => r.tenant?.rate ? `${used(r.tenant.units_per_second, r.tenant.rate)}${number(r.tenant.rate)}/s` : ''],
  ['Refused/s', 'number', r => r.tenant ? number((r.tenant.refused_per_second ?? 0) + (r.tenant.quota_refused_per_second ?? 0)) : ''],
];

function show(usage) {
  const size = r => r.liveBytes + r.historyBytes, rows = [...usage.children];
  if (usage.restChildren) rows.push({...usage.rest, label: `${number(usage.restChildren)} more`});
  else if (usage.rest.readsPerSecond || usage.rest.writesPerSecond) rows.push({...usage.rest, label: 'other keys'});
  const largest = Math.max(1, ...rows.map(size)), total = {...usage.total, label: 'total'};
  const part = (className, n) => {
    const bar = el('i', className);
    bar.style.width = `${100 * n / largest}%`;
    return bar;
  };
  const name = r => {
    if (r.label) return el('span', 'note', r.label);
    const text = clipped('code', '', r.prefix);
    return r.singleKey ? text : link(r.prefix, text);
  };
  const legend = (className, text) => el('span', '', el('i', className), text);
  document.activeElement.blur(); // the focus would hold the table still
  table('#usage', [...rows, total], [
    ['Prefix or key', 'key', name],
    ['', 'share', r => r === total ? '' : el('span', 'bar', part('live', r.liveBytes), part('history', r.historyBytes))],
    ['Keys', 'number', r => number(r.keys)],
    [legend('live', 'Live'), 'number', r => bytes(r.liveBytes)],
    [legend('history', 'History'), 'number', r => bytes(r.historyBytes)],
    ['Reads/s', 'number', r => number(r.readsPerSecond)],
    ['Writes/s', 'number', r => number(r.writesPerSecond)],
    ['Wait', 'number', r => `${(1000 * r.meanWaitSeconds).toFixed(1)} ms`],
    ...[...rows, total].some(r => r.tenant) ? limitColumns : [],
  ]);
  $('#usage-path').replaceChildren(...path(usage.total.prefix));
  $('#usage-warnings').replaceChildren(...usage.warnings.map(text => el('li', '', text)));
}

function showState(tone, text) {
  Object.assign($('#usage-state'), {className: `note ${tone}`, textContent: text});
}

async function measure(prefix) {
  request?.abort();
  const {signal} = request = new AbortController();
  $('#usage-prefix').value = prefix;
  showState('active', 'measuring…');
  try {
    const response = await fetch(`${location.origin}${location.pathname}usage?${new URLSearchParams({prefix})}`, {signal});
    if (!response.ok) throw new Error(await response.text());
    show(await response.json());
    showState('', `as of ${new Date().toLocaleTimeString()}`);
  } catch (error) {
    if (!signal.aborted) showState('critical', `Not measured: ${error.message}`);
  }
}

$('#usage-form').onsubmit = event => {
  event.preventDefault();
  measure($('#usage-prefix').value);
};
