// Everything on the page except the chart.
import {$, bound, bytes, count, el, nodeColor, number} from './format.js';

const badge = (tone, text) => el('span', `badge ${tone}`, text);

// fill replaces an element's content, unless the user has selected text in it to copy.
function fill(selector, ...children) {
  const element = $(selector), selection = getSelection();
  const copying = document.hasFocus() && !selection.isCollapsed && element.contains(selection.anchorNode);
  if (!copying) element.replaceChildren(...children);
}

// Each column is [title, class, function that gives an item's cell].
function table(selector, items, columns) {
  fill(selector,
    el('thead', '', el('tr', '', ...columns.map(([title, className]) => el('th', className, title)))),
    el('tbody', '', ...(items ?? []).map(item => el('tr', '', ...columns.map(([, className, cell]) => el('td', className, cell(item)))))));
}

function nodeLabel(view, id) {
  const index = view.nodes.findIndex(n => n.id === id);
  if (index < 0) return id;
  const swatch = el('i', '');
  swatch.style.background = nodeColor(index);
  return el('span', '', swatch, view.nodes[index].name);
}

export function showStatus(tone, text) {
  $('#status').className = `badge ${tone}`;
  $('#status').textContent = text;
  document.title = `Braid: ${text}`;
}

function showSummary(view) {
  showStatus(view.status, view.findings.length ? `${view.status}: ${count(view.findings.length, 'finding')}` : view.status);
  $('#cluster').textContent = `cluster ${view.clusterID} · ${view.singleGroup ? 'single-group' : 'multi-group'}`;
  $('#updated').textContent = `as of ${new Date(view.time).toLocaleTimeString()}`;
  const up = view.nodes.filter(n => n.health === 'up').length;
  const total = (name, format = number) => format(view.nodes.reduce((sum, n) => sum + (n.figures?.[name] ?? 0), 0));
  fill('#summary', ...[
    ['Nodes up', `${up} of ${view.nodes.length}`, up < view.nodes.length],
    ['Regions', number(view.regions)],
    ['Data, all replicas', total('logicalBytes', bytes)],
    ['Requests/s', total('requestsPerSecond')],
    ['Revision', number(view.revision)],
    ['Watchers', total('watchers')],
    ['Leases', total('leases')],
    ['Alarms', view.alarms?.join(', ') ?? 'none', view.alarms],
  ].map(([title, value, bad]) => el('div', '', el('dt', '', title), el('dd', bad ? 'critical' : '', value))));
}

function showFindings(view) {
  const articles = view.findings.map(f => el('article', '',
    el('div', '',
      el('div', 'heading', badge(f.severity, f.severity), el('h3', '', f.summary), el('span', 'note', `${f.area} · ${f.code}`)),
      el('ul', '', ...f.evidence.map(line => el('li', '', line)))),
    el('div', '', ...f.next.flatMap(step => [el('p', 'note', step.advice), el('code', '', step.command)]))));
  const examined = view.nodes.filter(n => n.figures).length;
  const none = el('p', '', el('b', 'healthy', 'No findings. '), `The doctor examined ${examined} of ${count(view.nodes.length, 'node')}.`);
  fill('#findings', ...(articles.length ? articles : [none]));
}

function showNodes(view) {
  const figure = (title, cell) => [title, 'number', n => n.figures ? cell(n.figures) : '–'];
  const details = n => [n.state, n.figures?.zone, n.figures?.pdLeader && 'PD leader'].filter(Boolean).join(' · ');
  table('#nodes', view.nodes, [
    ['Node', '', n => el('div', '', nodeLabel(view, n.id), el('p', 'note', details(n)))],
    ['Health', '', n => badge({up: 'healthy', starting: 'warning'}[n.health] ?? 'critical', n.health)],
    figure('Replicas', f => number(f.replicas)),
    figure('Leaders', f => number(f.leaders)),
    figure('Requests/s', f => number(f.requestsPerSecond)),
    figure('Unordered', f => number(f.committed - f.ordered)),
    figure('Unapplied', f => number(f.ordered - f.applied)),
    figure('WAL sync', f => f.walSyncSeconds ? `${(f.walSyncSeconds * 1000).toFixed(2)} ms` : '–'),
    figure('Data', f => bytes(f.logicalBytes)),
    figure('Disk', f => `${Math.round(f.diskShare * 100)}%`),
  ]);
}

function showMoves(view) {
  $('#running').textContent = `${view.running || 'none'} in progress`;
  $('#moves').hidden = !view.moves?.length;
  table('#moves', view.moves, [
    ['Change', '', m => m.kind],
    ['Region', '', m => String(m.region)],
    ['Nodes', '', m => el('span', '', nodeLabel(view, m.from), m.from && m.to ? ' → ' : '', nodeLabel(view, m.to))],
    ['State and reason', 'wrap', m => el('span', 'note', el('b', m.running ? 'active' : '', m.state), ` · ${m.reason}`)],
  ]);
}

function showRegions(view) {
  const position = (title, name) => [title, 'number', r => r.positions ? number(r.positions[name] ?? 0) : '–'];
  table('#regions', view.rows, [
    ['Region', '', r => String(r.id)],
    ['Start', 'wrap', r => bound(r.start, 'first key')],
    ['End', 'wrap', r => bound(r.end, 'end')],
    ['Leader', '', r => r.quorum ? nodeLabel(view, r.leader) || '–' : badge('critical', 'no quorum')],
    ['Replicas', '', r => r.replicas],
    ['Size', 'number', r => r.leader ? bytes(r.bytes) : '–'],
    ['Requests/s', 'number', r => number(r.load)],
    position('Committed', 'committed'),
    position('Ordered', 'ordered'),
    position('Applied', 'applied'),
  ]);
  $('#page').textContent = `page ${number(view.page + 1)} of ${number(view.pages)}`;
  $('#previous').disabled = view.page === 0;
  $('#next').disabled = view.page + 1 === view.pages;
}

export function showPanels(view) {
  for (const show of [showSummary, showFindings, showNodes, showMoves, showRegions]) show(view);
}
