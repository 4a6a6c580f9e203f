// Login, navigation, and the refresh of what is shown. Whatever is not current says so.
import { backupsPage } from './backups.js';
import { branchesPage } from './branches.js';
import { clusterPage, clusterTiles } from './cluster.js';
import { ask, empty, redraw } from './elements.js';
import { eventsPage } from './events.js';
import { loadPage, showLoad } from './load.js';
import { sessionsPage, sessionsTile } from './sessions.js';
import { sizesPage } from './sizes.js';
import { moment } from './units.js';

const REFRESH_MS = 2000;
// The age at which a page says that it is not current.
const PAGE_LIFETIME_MS = 5000;
// The age at which a tile no longer shows an answer. The status takes up to eight seconds while nodes hang.
const TILE_LIFETIME_MS = 12_000;
// How long a chart stays as it is under a pointer that rests.
const READING_MS = 8000;
const PAGES = {
  '#load': loadPage, '#events': eventsPage, '#sessions': sessionsPage, '#sizes': sizesPage, '#cluster': clusterPage, '#backups': backupsPage,
  '#branches': branchesPage,
};
const OPEN_LIST = CSS.supports('selector(:open)') ? 'select:open' : 'select:focus';
const byId = id => document.getElementById(id);
const isOlder = (at_ms, lifetime_ms) => Date.now() > at_ms + lifetime_ms;

// What this login has learnt: `about`, the last answers for the tiles, the requests under way, and the page that is drawn.
let known = {};
let timer;
let latest = 0;
let pointedMs = 0;
let isComposing = false;

function leave(reason) {
  sessionStorage.clear();
  known = {};
  byId('refusal').textContent = reason;
  for (const id of ['who', 'tiles', 'page', 'trouble', 'age']) byId(id).replaceChildren();
  refresh();
}

// Says why the page must not be drawn again now, if that would take something from the user.
function reasonToPause() {
  if (!getSelection().isCollapsed && !document.querySelector('input:focus')) return 'text is selected';
  if (document.querySelector('.u-over:hover') && !isOlder(pointedMs, READING_MS)) return 'the pointer is on a chart';
  return (isComposing || document.querySelector(`#page :active, ${OPEN_LIST}`)) && 'a control is in use';
}

// Draws everything but the page itself. This never pauses.
function drawFrame() {
  const { about, sessions, status, page, trouble } = known;
  if (!page) return;
  const current = answer => !trouble && answer && !isOlder(answer.at_ms, TILE_LIFETIME_MS) ? answer : {};
  const isOld = isOlder(page.at_ms, PAGE_LIFETIME_MS);
  const pause = reasonToPause();
  const age = pause ? `Paused while ${pause}.` : 'Waiting for the server.';
  const texts = {
    who: current(sessions).value ? `${about.role} on ${about.is_reader ? 'reader' : 'writer'} ${about.instance}` : '',
    trouble: trouble ?? page.trouble ?? '',
    age: isOld ? `${age} This page is from ${moment(page.at_ms / 1000)}.` : '',
  };
  for (const [id, text] of Object.entries(texts)) if (byId(id).textContent !== text) byId(id).textContent = text;
  byId('page').classList.toggle('stale', !!texts.trouble || (isOld && !pause));
  if (!about || document.querySelector('#tiles :active')) return;
  redraw(byId('tiles'), [...clusterTiles(about, current(status)), sessionsTile(about, current(sessions).value)]);
}

// Nobody but the page Cluster waits for the status, since it is slow exactly when something is wrong.
function askStatus(mine) {
  return mine.statusRequest ??= ask('status').then(value => ({ value }), error => ({ error })).then(answer => {
    Object.assign(mine, { status: { ...answer, at_ms: Date.now() }, statusRequest: null });
    drawFrame();
    return answer;
  });
}

// A periodic refresh gives way to the user, and to an earlier one that still waits for its answer.
async function drawPage(page, state, isPeriodic) {
  const mustPause = () => isComposing || (isPeriodic && page.at_ms && reasonToPause());
  if (mustPause() || (isPeriodic && page.request)) return;
  const request = page.request = PAGES[page.hash](state);
  const { nodes, error } = await request.then(nodes => ({ nodes }), error => ({ error }));
  if (page !== known.page || request !== page.request) return;
  Object.assign(page, { request: null, trouble: error?.message });
  if (nodes && !mustPause()) {
    redraw(byId('page'), nodes);
    page.at_ms = Date.now();
  }
  drawFrame();
}

function openPage() {
  const hash = location.hash in PAGES ? location.hash : '#load';
  if (hash === known.page?.hash) return;
  known.page = { hash };
  for (const link of document.querySelectorAll('nav a')) link.ariaCurrent = link.hash === hash ? 'page' : null;
  byId('page').replaceChildren(empty('Loading…'));
  drawFrame();
}

async function refresh({ isPeriodic } = {}) {
  const turn = ++latest;
  clearTimeout(timer);
  byId('console').hidden = !sessionStorage.ticket;
  byId('login').hidden = !!sessionStorage.ticket;
  if (!sessionStorage.ticket || (isPeriodic && document.hidden)) return;
  openPage();
  try {
    const about = await ask('about');
    const sessions = await ask('sessions');
    if (turn !== latest) return;
    Object.assign(known, { about, sessions: { value: sessions, at_ms: Date.now() }, trouble: null });
    const statusRequest = about.may_monitor && askStatus(known);
    drawPage(known.page, { about, sessions, statusRequest, refresh, showLoad }, isPeriodic);
  } catch (error) {
    if (turn !== latest) return;
    if (error.status === 401) return leave(error.message);
    Object.assign(known, { status: null, trouble: error.message });
  }
  drawFrame();
  timer = setTimeout(refresh, REFRESH_MS, { isPeriodic: true });
}

byId('login').onsubmit = async event => {
  event.preventDefault();
  try {
    sessionStorage.ticket = await ask('log_in', Object.fromEntries(new FormData(event.target)));
    event.target.password.value = '';
    refresh();
  } catch (error) {
    leave(error.message);
  }
};
// The tab forgets the login and the view at once, even if the server hangs.
byId('logout').onclick = () => {
  ask('log_out').catch(error => { byId('refusal').textContent = error.message; });
  history.replaceState(null, '', '/');
  byId('login').reset();
  leave('');
};
addEventListener('pointermove', () => { pointedMs = Date.now(); });
addEventListener('compositionstart', () => { isComposing = true; });
addEventListener('compositionend', () => { isComposing = false; });
addEventListener('hashchange', refresh);
addEventListener('visibilitychange', () => { drawFrame(); refresh({ isPeriodic: true }); });
setInterval(drawFrame, 1000);
refresh();
