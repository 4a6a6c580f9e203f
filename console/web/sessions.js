// The page Sessions.
import { ask, button, chip, code, counted, dialog, doubt, element, formatted, notice, numeric, perform, section, table, tile } from './elements.js';
import { bytes } from './units.js';

const CANCEL_CHECKS = 10;
const CANCEL_CHECK_MS = 500;

const titleFor = about => `Sessions on ${about.instance || 'this server'}`;
// PostgreSQL gives a prepared transaction the process ID 0.
const blockerNames = pids => pids.map(pid => pid || 'a prepared transaction').join(', ');

export function sessionsTile(about, sessions) {
  if (!sessions) return tile('#sessions', titleFor(about), 'warn', 'Unknown', 'No current answer');
  const active = sessions.filter(session => session.state === 'active').length;
  const blocked = sessions.filter(session => session.blockers.length).length;
  const hidden = sessions.filter(session => session.is_hidden).length;
  const value = hidden ? `${hidden} hidden, ${active} of the rest active` : `${active} active`;
  return tile('#sessions', titleFor(about), blocked ? 'warn' : '', value, `${blocked} blocked, ${sessions.length} connected`);
}

async function cancel({ pid, query_start }) {
  const [signal] = await perform('cancel', { pid, query_start });
  if (!signal) throw doubt('The statement had already ended, so nothing was cancelled. If the session still holds locks, terminate it.');
  const isRunning = session => session.pid === pid && session.query_start === query_start && session.state === 'active';
  for (let checks = 0; checks < CANCEL_CHECKS; checks++) {
    if (!(await ask('sessions')).some(isRunning)) return 'The statement was told to cancel, and has ended.';
    await new Promise(resolve => setTimeout(resolve, CANCEL_CHECK_MS));
  }
  throw doubt('The statement was told to cancel, but is still running.');
}

async function terminate({ pid, backend_start }) {
  const [signal] = await perform('terminate', { pid, backend_start });
  if (!signal) throw doubt('The session had already ended.');
  if (!signal.has_ended) throw doubt('The session was told to end, but was not seen to do so.');
  return 'The session is terminated.';
}

// A session that runs short statements is nearly always active, and only Terminate makes it release its locks.
function stopButtons(session) {
  const confirm = async (question, consequence, act) => dialog(question, [
    element('p', {}, `Role ${session.role}, database ${session.database}${session.application_name && `, ${session.application_name}`}. ${consequence}`),
    session.query && await formatted(session.query),
  ], () => act(session));
  return !session.is_hidden && [
    session.state === 'active' && button('Cancel', () => confirm(`Cancel the statement of session ${session.pid}?`, 'The session stays connected.', cancel)),
    button('Terminate', () => confirm(`Terminate session ${session.pid}?`, 'Its transaction is rolled back.', terminate)),
  ];
}

export async function sessionsPage({ about, sessions }) {
  const waiters = Map.groupBy(sessions.flatMap(session => session.blockers), pid => pid);
  const hidden = sessions.filter(session => session.is_hidden).length;
  return [section(titleFor(about), [
    hidden > 0 && notice(`The state and the statement of ${counted(hidden, 'session')} of other roles are hidden. Members of pg_read_all_stats see them.`),
    table(sessions, 'Nobody else is connected to this instance.', {
      'PID': row => row.pid,
      'Role': row => [element('div', {}, row.role), element('small', {}, row.application_name)],
      'Database': row => row.database,
      'State': row => [element('div', {}, row.is_hidden ? 'hidden' : row.state), element('small', {}, row.wait)],
      'Locks': row => [
        row.blockers.length > 0 && chip('warn', `blocked by ${blockerNames(row.blockers.slice(0, 3))}`, blockerNames(row.blockers)),
        waiters.has(row.pid) && chip('bad', `blocks ${counted(waiters.get(row.pid).length, 'session')}`),
      ],
      'Transaction': numeric(row => row.transaction_s != null && `${Math.max(0, row.transaction_s).toFixed(1)} s`),
      'Memory': numeric(row => row.session_bytes != null && bytes(row.session_bytes)),
      'Statement': row => code(row.query),
      '': stopButtons,
    }, row => row.pid),
  ], about.instance && element('small', {}, 'Each instance lists its sessions in its own console.'))];
}
