// The sizes of a prefix's children. A scan reads every key, so it runs only when the user asks.
import {$, bytes, el, keyCode, number} from './format.js';
import {table} from './panels.js';
import {patch} from './patch.js';

let request, measured; // the prefix that was last asked for

// A key's own quotes are escaped, or they could be taken for those of a copied key.
const link = (prefix, content) => Object.assign(el('button', '', content), {type: 'button', onclick: () => measure(prefix.replaceAll('"', '\\"'))});

// path links to the prefix's ancestors. An escape never contains a slash.
function path(prefix) {
  const segments = prefix.match(/.[^/]*\/?/g) ?? [];
  return [link('', 'all keys'), ...segments.map((text, i) => link(segments.slice(0, i + 1).join(''), el('code', '', text)))];
}

// quoted writes a prefix like a region's key. Its tail begins shortly before it differs from all other names.
function quoted(prefix, names) {
  const characters = text => text.match(/\\(?:x..|u.{4}|U.{8}|.)|./gu) ?? [], own = characters(prefix);
  const shared = names.filter(name => name !== prefix).map(characters).map(other => [...own, null].findIndex((c, i) => c !== other[i]));
  const split = Math.max(0, Math.max(0, ...shared) - 8);
  const escape = part => part.join('').replaceAll('"', '\\"').replaceAll(' ', '\\x20');
  return keyCode({head: `"${escape(own.slice(0, split))}`, tail: `${escape(own.slice(split))}"`});
}

// A tenant's fields are absent when they are zero.
const used = (amount, limit) => `${Math.round(100 * (amount ?? 0) / limit)}% of `;
const limitColumns = [
  ['Quota', 'number', r => r.tenant?.size ? used(r.tenant.live_bytes ?? r.liveBytes, r.tenant.size) + bytes(r.tenant.size) : ''],
  ['Rate', 'number', r => r.tenant?.rate ? `${used(r.tenant.units_per_second, r.tenant.rate)}${number(r.tenant.rate)}/s` : ''],
  ['Refused/s', 'number', r => r.tenant ? number((r.tenant.refused_per_second ?? 0) + (r.tenant.quota_refused_per_second ?? 0)) : ''],
];

function show(usage) {
  const size = r => r.liveBytes + r.historyBytes, rows = usage.children.map(r => ({...r, id: r.prefix}));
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
    const text = quoted(r.prefix, usage.children.map(child => child.prefix));
    return r.singleKey ? text : link(r.prefix, text);
  };
  const legend = (className, text) => el('span', '', el('i', className), text);
  const focused = document.activeElement, {busiest} = usage;
  table('#usage', [...rows, total], [
    ['Prefix or key', 'key', name],
    ['', 'share', r => r === total ? '' : el('span', 'bar', part('live', r.liveBytes), part('history', r.historyBytes))],
    ['Keys', 'number', r => number(r.keys)],
    [legend('live', 'Live'), 'number', r => bytes(r.liveBytes)],
    [legend('history', 'History'), 'number', r => bytes(r.historyBytes)],
    ['Reads/s', 'number', r => number(r.readsPerSecond)],
    ['Writes/s', 'number', r => number(r.writesPerSecond)],
    ['Wait', 'number', r => `${(1000 * r.meanWaitSeconds).toFixed(1)} ms`],
    ['Units/s', 'number', r => r.unitsPerSecond === undefined ? '' : number(r.unitsPerSecond)],
    ...[...rows, total].some(r => r.tenant) ? limitColumns : [],
  ]);
  patch($('#usage-path'), ...path(usage.total.prefix));
  patch($('#usage-busiest'), ...busiest ? ['Busiest: ', name(busiest), `, with ${number(busiest.readsPerSecond + busiest.writesPerSecond)} requests/s`] : []);
  patch($('#usage-warnings'), ...usage.warnings.map(text => el('li', '', text)));
  // The link that led here may be gone.
  if (!focused.isConnected) $('#usage-path').lastChild.focus({preventScroll: true});
}

function showState(tone, text) {
  Object.assign($('#usage-state'), {className: `note ${tone}`, textContent: text});
}

async function measure(prefix) {
  request?.abort();
  const {signal} = request = new AbortController();
  $('#usage-prefix').value = measured = prefix;
  showState('active', 'measuring…');
  try {
    const query = new URLSearchParams({prefix, sort: $('#usage-sort').value});
    const response = await fetch(`${location.origin}${location.pathname}usage?${query}`, {signal});
    if (!response.ok) throw new Error(await response.text());
    show(await response.json());
    showState('', `as of ${new Date().toLocaleTimeString()}`);
  } catch (error) {
    if (!signal.aborted) showState('critical', `Not measured: ${error.message}`);
  }
}

$('#usage-sort').onchange = () => measured !== undefined && measure(measured);
$('#usage-form').onsubmit = event => {
  event.preventDefault();
  measure($('#usage-prefix').value);
};
