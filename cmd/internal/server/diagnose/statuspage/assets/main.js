// Polls the view. The selection lives in the URL's fragment, so that links and the back button work.
import {Chart} from './chart.js';
import {$} from './format.js';
import {showPanels, showStatus} from './panels.js';
import {showTrends} from './trend.js';

const pauseMs = 3000, timeoutMs = 20000;
const chart = new Chart((first, last) => select({first, last}));
let page = 0, paused = false, timer, request;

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

async function fetchView(cached, signal) {
  const query = selection();
  if (cached) query.set('cached', '');
  // Not a relative URL: fetch refuses one if the page's own has credentials.
  const response = await fetch(`${location.origin}${location.pathname}view?${query}`, {signal});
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
    $('main').hidden = false;
    showPanels(view);
    showTrends(view);
    chart.show(view);
    showError('');
  } catch (error) {
    if (current.signal.aborted) return;
    showStatus('', 'unknown');
    showError(`Not up to date: ${error.message}`);
  }
  timer = setTimeout(poll, pauseMs);
}

function showError(text) {
  $('#error').textContent = text;
  $('#error').hidden = !text;
  $('main').classList.toggle('stale', Boolean(text));
}

// A tab that nobody looks at costs the cluster nothing.
function poll() {
  if (!paused && !document.hidden) refresh(false);
}

function navigate(cached) {
  $('#regions :focus')?.blur(); // an open key holds the table still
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
