// The page Sessions.
import { ask, button, chip, code, counted, dialog, element, formatted, numeric, section, table, tile } from './elements.js';
import { bytes } from './units.js';

export function sessionsTile({ sessions }) {
  const active = sessions.filter(session => session.state === 'active').length;
  const blocked = sessions.filter(session => session.blockers.length).length;
  return tile('#sessions', 'Sessions', blocked ? 'warn' : '', `${active} active`, `${blocked} blocked, ${sessions.length} connected`);
}

function stopButton({ pid, state, query, query_start }) {
  if (state === 'active') {
    return button('Cancel', async () => dialog(`Cancel the statement of session ${pid}?`, await formatted(query), async () =>
      (await ask('cancel', { pid, query_start })).length ? 'The statement is cancelled.' : 'The statement had ended.'));
  }
  return state && button('Terminate', () => dialog(`Terminate session ${pid}?`, 'Its transaction is rolled back.', () =>
    ask('terminate', { pid }).then(() => 'The session is terminated.')));
}

export function sessionsPage({ sessions }) {
  const waiters = Map.groupBy(sessions.flatMap(session => session.blockers), pid => pid);
  return [section('Sessions', table(sessions, 'Nobody else is connected.', {
    'PID': row => row.pid,
    'Role': row => [element('div', {}, row.role), element('small', {}, row.application_name)],
    'Database': row => row.database,
    'State': row => [element('div', {}, row.state), element('small', {}, row.wait)],
    'Locks': row => [
      row.blockers.length > 0 && chip('warn', `blocked by ${row.blockers.slice(0, 3).join(', ')}`, row.blockers.join(', ')),
      waiters.has(row.pid) && chip('bad', `blocks ${counted(waiters.get(row.pid).length, 'session')}`),
    ],
    'Transaction': numeric(row => row.transaction_s != null && `${Math.max(0, row.transaction_s).toFixed(1)} s`),
    'Memory': numeric(row => row.session_bytes != null && bytes(row.session_bytes)),
    'Statement': row => code(row.query),
    '': stopButton,
  }))];
}
