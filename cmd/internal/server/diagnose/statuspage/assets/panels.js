// Everything on the page except the plots.
import {$, bound, bytes, clock, count, el, isDead, keyCode, nodeColor, number, zoneHeading} from './format.js';
import {keyed, patch} from './patch.js';

const badge = (tone, text) => el('span', `badge ${tone}`, text);

const fill = (selector, ...children) => patch($(selector), ...children);

// Each column is [title, class, function that gives an item's cell]. An item's id, if it has one, keeps its row in use
// when rows come and go. heading gives the content of a row before an item, if any.
export function table(selector, items, columns, heading = () => null) {
  const rows = (item, index) => {
    const cells = columns.map(([, className, cell]) => el('td', className, cell(item)));
    const row = keyed(item.id ?? '', el('tr', '', ...cells)), content = heading(index);
    return content ? [el('tr', 'zone', Object.assign(el('th', '', ...content), {colSpan: columns.length})), row] : [row];
  };
  fill(selector,
    el('thead', '', el('tr', '', ...columns.map(([title, className]) => el('th', className, title)))),
    el('tbody', '', ...(items ?? []).flatMap(rows)));
}

// clipped builds an element whose text may not fit.
const clipped = (tag, className, text) => Object.assign(el(tag, className, text), {title: text});

function nodeName(view, id) {
  const node = view.nodes.find(n => n.id === id);
  if (!node) return id;
  return isDead(node) ? Object.assign(el('s', 'name', node.name), {title: `${node.name} is ${node.health}`}) : clipped('span', 'name', node.name);
}

function nodeLabel(view, id) {
  const index = view.nodes.findIndex(n => n.id === id);
  if (index < 0) return id;
  const dead = isDead(view.nodes[index]), swatch = el('i', dead ? 'dead' : '');
  if (!dead) swatch.style.background = nodeColor(index);
  return el('span', '', swatch, nodeName(view, id));
}

export function showStatus(tone, text) {
  $('#status').className = `badge ${tone}`;
  $('#status').textContent = text;
  document.title = `Braid: ${text}`;
}

function showSummary(view) {
  const health = view.findings.length ? `${view.status}: ${count(view.findings.length, 'finding')}` : view.status;
  if (!view.standby) showStatus(view.status, health);
  else if (view.findings.length) showStatus(view.status, `standby, ${health}`);
  else showStatus('active', `standby, ${view.standby.phase}`);
  $('#standby').hidden = !view.standbyNotice;
  fill('#standby', view.standbyNotice ?? '');
  $('#cluster').textContent = `cluster ${view.clusterID} · ${view.singleGroup ? 'single-group' : 'multi-group'}`;
  $('#updated').textContent = `as of ${new Date(view.time).toLocaleTimeString()}`;
  const up = view.nodes.filter(n => n.health === 'up').length;
  const total = name => number(view.nodes.reduce((sum, n) => sum + (n.figures?.[name] ?? 0), 0));
  const {size} = view, oneCopy = (value, format) => value === undefined ? 'unknown' : `${size.estimated ? '≈ ' : ''}${format(value)}`;
  fill('#summary', ...[
    ...view.standby ? [['Standby', view.standby.summary, view.standby.phase === 'failed']] : [],
    ['Nodes up', `${up} of ${view.nodes.length}`, up < view.nodes.length],
    ['Regions', number(view.regions)],
    ['Keys', oneCopy(size.keys, number)],
    ['Data, one copy', oneCopy(size.logicalBytes, bytes)],
    [size.membersUnreported ? `On disk, without ${count(size.membersUnreported, 'node')}` : 'On disk, all nodes', bytes(size.physicalBytes)],
    ['Requests/s', total('requestsPerSecond')],
    ['Revision', number(view.revision)],
    ['Watchers', total('watchers')],
    ['Leases', total('leases')],
    ['Alarms', view.alarms?.join(', ') ?? 'none', view.alarms],
  ].map(([title, value, bad]) => el('div', '', el('dt', '', title), el('dd', bad ? 'critical' : '', value))));
}

function showFindings(view) {
  const articles = view.findings.map(f => keyed([f.code, f.node, f.zone].join(), el('article', '',
    el('div', '',
      el('div', 'heading', badge(f.severity, f.severity), el('h3', '', f.summary), el('span', 'note', `${f.area} · ${f.code}`)),
      el('ul', '', ...f.evidence.map(line => el('li', '', line)))),
    el('div', '', ...f.next.flatMap(step => [el('p', 'note', step.advice), el('code', '', step.command)])))));
  const examined = view.nodes.filter(n => n.figures).length;
  const none = el('p', '', el('b', 'healthy', 'No findings. '), `The doctor examined ${examined} of ${count(view.nodes.length, 'node')}.`);
  fill('#findings', ...(articles.length ? articles : [none]));
}

function zoneSummary(view, index) {
  const heading = zoneHeading(view.nodes, index), {zone} = view.nodes[index];
  if (!heading) return null;
  const nodes = view.nodes.filter(n => n.zone === zone), risk = zone && view.findings.find(f => f.zone === zone);
  return [
    clipped('span', 'name', heading),
    el('span', 'muted', `${nodes.filter(n => n.health === 'up').length} of ${nodes.length} up`),
    risk ? badge('warning', 'the cluster would not survive its loss') : '',
  ];
}

function showNodes(view) {
  const share = (used, limit) => el('span', '', used, el('span', 'note', ` of ${limit}`));
  const figure = (title, cell) => [title, 'number', n => n.figures ? cell(n.figures) : '–'];
  const details = n => [n.state, n.figures?.pdLeader && 'PD leader'].filter(Boolean).join(' · ');
  const since = n => n.downSince ? ` since ${clock(new Date(n.downSince), new Date(view.time))}` : n.health === 'down' ? ' for an unknown time' : '';
  table('#nodes', view.nodes, [
    ['Node', '', n => el('span', '', nodeLabel(view, n.id), el('span', 'note', ` ${details(n)}`))],
    ['Health', '', n => badge({up: 'healthy', starting: 'warning'}[n.health] ?? 'critical', n.health + since(n))],
    figure('Replicas', f => number(f.replicas)),
    figure('Leaders', f => number(f.leaders)),
    figure('Requests/s', f => number(f.requestsPerSecond)),
    figure('Unordered', f => number(f.committed - f.ordered)),
    figure('Unapplied', f => number(f.ordered - f.applied)),
    figure('WAL sync', f => f.walSyncSeconds ? `${(f.walSyncSeconds * 1000).toFixed(2)} ms` : '–'),
    figure('Data', f => bytes(f.logicalBytes)),
    figure('Disk', f => `${Math.round(f.diskShare * 100)}%`),
    figure('CPU cores', f => f.cpuCoresUsed ? share(f.cpuCoresUsed.toFixed(2), number(f.cpuCores)) : '–'),
    figure('Memory', f => f.residentBytes ? share(bytes(f.residentBytes), bytes(f.memoryBudgetBytes)) : '–'),
    figure('Version', f => clipped('span', 'name', f.version)),
  ], index => zoneSummary(view, index));
}

function showCopying({copyNotice, copying}) {
  $('#copying').hidden = !copyNotice;
  if (!copyNotice) return;
  fill('#copying span', copyNotice);
  $('#copying progress').value = copying.bytesCopied / (copying.bytesCopied + copying.bytesLeft || 1);
}

function showMoves(view) {
  const running = view.running ? `${view.running} in progress` : '';
  $('#running').textContent = [running, view.copying?.summary].filter(Boolean).join(' · ') || 'none in progress';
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
  const key = (parts, word) => parts ? Object.assign(keyCode(parts), {tabIndex: 0}) : bound(parts, word);
  const replicas = r => (r.replicas ?? []).flatMap(({node, role}, i) => [i ? ', ' : '', nodeName(view, node), role ? ` (${role})` : '']);
  table('#regions', view.rows, [
    ['Region', '', r => String(r.id)],
    ['Start', 'key', r => key(r.start, 'first key')],
    ['End', 'key', r => key(r.end, 'end')],
    ['Leader', '', r => r.quorum ? nodeLabel(view, r.leader) || '–' : badge('critical', 'no quorum')],
    ['Replicas', '', r => el('span', '', ...replicas(r))],
    ['Size', 'number', r => r.leader ? bytes(r.bytes) : '–'],
    ['Requests/s', 'number', r => r.quorum ? number(r.load) : '–'],
    position('Committed', 'committed'),
    position('Ordered', 'ordered'),
    position('Applied', 'applied'),
  ]);
  $('#page').textContent = `page ${number(view.page + 1)} of ${number(view.pages)}`;
  $('#previous').disabled = view.page === 0;
  $('#next').disabled = view.page + 1 === view.pages;
}

export function showPanels(view) {
  for (const show of [showSummary, showCopying, showFindings, showNodes, showMoves, showRegions]) show(view);
}
