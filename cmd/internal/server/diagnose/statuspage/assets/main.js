// Polls the view. The selection lives in the URL's fragment, so that links and the back button work.
import {Chart} from './chart.js';
import {$, el} from './format.js';
import {showPanels, showStatus} from './panels.js';
import {patch} from './patch.js';
import {showTrends} from './trend.js';

const pauseMs = 3000, timeoutMs = 20000;
const chart = new Chart((first, last) => select({first, last}));
let page = 0, paused = false, timer, request, lastView;

const selection = () => new URLSearchParams(location.hash.slice(1));

function select(changes) {
  const query = selection();
  for (const [name, value] of Object.entries({page: 0, ...changes})) {
    if (value) query.set(name, value);
    else query.delete(name);
  }
  getSelection().removeAllRanges();
  const top = scrollY; // an empty fragment would scroll to the top
  location.hash = query.toString();
  scrollTo({top});
}

class Unreachable extends Error {}

async function fetchView(cached, signal) {
  const query = selection();
  if (cached) query.set('cached', '');
  // Not a relative URL: fetch refuses one if the page's own has credentials.
  const response = await fetch(`${location.origin}${location.pathname}view?${query}`, {signal}).catch(error => {
    throw error instanceof TypeError ? new Unreachable() : error;
  });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

async function refresh(cached) {
  clearTimeout(timer);
  request?.abort();
  const current = request = new AbortController();
  try {
    const view = await fetchView(cached, AbortSignal.any([current.signal, AbortSignal.timeout(timeoutMs)]));
    page = view.page;
    lastView = view;
    $('main').hidden = false;
    showPanels(view);
    showTrends(view);
    chart.show(view);
    showQueryError(view.queryError);
    showError();
  } catch (error) {
    if (current.signal.aborted) return;
    showStatus('', 'unknown');
    showError(...explain(error));
  }
  timer = setTimeout(poll, pauseMs);
}

// explain names the node that failed, and links to the same selection on the others.
function explain(error) {
  const server = lastView ? `${lastView.server}, which serves this page,` : location.host;
  const silent = error.name === 'TimeoutError' || error instanceof Unreachable;
  const text = `Not up to date: ${server} ${silent ? 'does not respond' : `failed: ${error.message.trim()}`}.`;
  const links = (lastView?.others ?? []).flatMap(({name, url}, i) => [i ? ', ' : '', Object.assign(el('a', '', name), {href: url + location.hash})]);
  return links.length ? [`${text} Try the page of `, ...links, '.'] : [text];
}

function showError(...content) {
  patch($('#error'), ...content);
  $('#error').hidden = !content.length;
  $('main').classList.toggle('stale', content.length > 0);
}

function showQueryError(text = '') {
  patch($('#query-error'), text && `Ignored: ${text}`);
  $('#prefix').ariaInvalid = Boolean(text);
}

// A tab that nobody looks at costs the cluster nothing.
function poll() {
  if (!paused && !document.hidden) refresh(false);
}

function navigate(cached) {
  $('#prefix').value = selection().get('prefix') ?? '';
  $('#sort').value = selection().get('sort') ?? 'key';
  refresh(cached);
}

$('#search').onsubmit = event => {
  event.preventDefault();
  select({prefix: $('#prefix').value, first: 0, last: 0});
};
$('#reset').onclick = () => select({prefix: '', first: 0, last: 0});
$('#sort').onchange = () => select({sort: $('#sort').value});
$('#previous').onclick = () => select({page: page - 1});
$('#next').onclick = () => select({page: page + 1});
$('#pause').onclick = () => {
  paused = !paused;
  $('#pause').textContent = paused ? 'Resume' : 'Pause';
  if (paused) request.abort();
  poll();
};
document.addEventListener('visibilitychange', poll);
addEventListener('hashchange', () => navigate(true));
navigate(false);
