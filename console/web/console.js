// Login, navigation, and the refresh of the page that is shown.
import { backupsPage, clusterPage, clusterTiles } from './cluster.js';
import { ask } from './elements.js';
import { eventsPage } from './events.js';
import { loadPage, showLoad } from './load.js';
import { sessionsPage, sessionsTile } from './sessions.js';
import { sizesPage } from './sizes.js';

const REFRESH_MS = 2000;
// How long a chart stays as it is under a pointer that rests.
const READING_MS = 8000;
const PAGES = {
  '#load': loadPage, '#events': eventsPage, '#sessions': sessionsPage, '#sizes': sizesPage, '#cluster': clusterPage, '#backups': backupsPage,
};
const byId = id => document.getElementById(id);
let timer;
let latest = 0;
let pointedMs = 0;
let isComposing = false;

function leave(reason) {
  sessionStorage.clear();
  byId('refusal').textContent = reason;
  for (const id of ['tiles', 'page']) byId(id).replaceChildren();
  refresh();
}

// Redrawing would take a selection, a chart's cursor, the keyboard's focus or half a click away.
function isInUse() {
  return isComposing || document.querySelector('main :active, main button:focus-visible, select:focus') || !getSelection().isCollapsed
    || (document.querySelector('.u-over:hover') && Date.now() < pointedMs + READING_MS);
}

// A field that is being typed in passes its focus and its caret on to the one that replaces it.
function replacePage(page) {
  const field = document.querySelector('#page input:focus');
  const caret = field && [field.selectionStart, field.selectionEnd, field.selectionDirection];
  byId('page').replaceChildren(...page);
  const next = field && byId(field.id);
  if (!next) return;
  next.value = field.value;
  next.focus({ preventScroll: true });
  next.setSelectionRange(...caret);
}

function refreshUnlessInUse() {
  if (document.hidden || isInUse()) timer = setTimeout(refreshUnlessInUse, REFRESH_MS);
  else refresh({ isPeriodic: true });
}

async function refresh({ isPeriodic } = {}) {
  const turn = ++latest;
  clearTimeout(timer);
  byId('console').hidden = !sessionStorage.ticket;
  byId('login').hidden = !!sessionStorage.ticket;
  if (!sessionStorage.ticket) return;
  const hash = location.hash in PAGES ? location.hash : '#load';
  for (const link of document.querySelectorAll('nav a')) link.ariaCurrent = link.hash === hash ? 'page' : null;
  try {
    const about = await ask('about');
    const state = { about, refresh, showLoad, sessions: await ask('sessions'), status: about.may_monitor && await ask('status') };
    const page = await PAGES[hash](state);
    if (turn !== latest) return;
    if (isComposing || (isPeriodic && isInUse())) return refreshUnlessInUse();
    byId('who').textContent = `${about.role} on ${about.is_reader ? 'reader' : 'writer'} ${about.instance}`;
    byId('tiles').replaceChildren(...clusterTiles(state), sessionsTile(state));
    replacePage(page);
    byId('trouble').textContent = '';
  } catch (error) {
    if (turn !== latest) return;
    if (error.status === 401) return leave(error.message);
    byId('trouble').textContent = error.message;
  }
  timer = setTimeout(refreshUnlessInUse, REFRESH_MS);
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
byId('logout').onclick = () => ask('log_out').then(() => leave(''), error => leave(error.message));
addEventListener('pointermove', () => { pointedMs = Date.now(); });
addEventListener('compositionstart', () => { isComposing = true; });
addEventListener('compositionend', () => { isComposing = false; });
addEventListener('hashchange', refresh);
refresh();
