// The pages Load and Sessions.
import { ask, button, chip, code, counted, dialog, element, section, table, tile } from './elements.js';

const WINDOWS_S = { 'Last minute': 60, 'Last 5 minutes': 300, 'Last hour': 3600, 'Last day': 86400 };
// By event, or else by its type.
const COLOURS = {
  CPU: '#3fa66b', 'IO:QuorumCommit': '#3b7dd8', 'IO:PageFetch': '#39b8cf', IO: '#27508c', 'Lock:transactionid': '#e8833a',
  'Lock:tuple': '#e9b949', Lock: '#d64545', IPC: '#c265b5', Timeout: '#8d79d6', Client: '#8b97a3',
};
const colour = wait => COLOURS[wait] ?? COLOURS[wait.split(':')[0]];
let windowS = 300;
let plot;

// Stacked: each series is the sum up to its event, and the highest is drawn first.
function chart({ from_s, bar_s, bars, cores, samples }) {
  const times = Array.from({ length: bars }, (_, bar) => from_s + (bar + 0.5) * bar_s);
  let sums = times.map(() => 0);
  const layers = [...new Set(['CPU', ...samples.map(sample => sample.wait).sort()])].map(wait => {
    const own = times.map(() => 0);
    for (const sample of samples) if (sample.wait === wait) own[sample.bar] = sample.samples / bar_s;
    sums = sums.map((below, bar) => below + own[bar]);
    return { wait, own, sums };
  }).reverse();
  const series = layers.map(({ wait, own }) => ({
    label: wait, fill: colour(wait), width: 0, points: { show: false }, paths: uPlot.paths.bars({ size: [0.88] }),
    value: (_plot, _sum, _series, bar) => own[bar ?? bars - 1].toFixed(1),
  }));
  const axis = { stroke: '#7a8794', grid: { stroke: '#8882', width: 1 }, ticks: { show: false } };
  const clock = at_s => new Date(at_s * 1000).toTimeString().slice(0, bar_s < 60 ? 8 : 5);
  plot?.destroy();
  plot = new uPlot({
    width: document.getElementById('page').clientWidth - 40,
    height: 230,
    axes: [{ ...axis, space: 110, size: 32, values: (_, ticks) => ticks.map(clock) }, { ...axis, size: 40 }],
    scales: { x: { range: [from_s, from_s + bars * bar_s] }, y: { range: [0, Math.max(cores, ...sums) * 1.1] } },
    cursor: { y: false, drag: { x: false }, points: { show: false } },
    series: [
      { value: (_, at_s) => clock(at_s ?? times.at(-1)) },
      ...series,
      { label: 'Cores', stroke: '#55626f', dash: [6, 4], points: { show: false }, value: () => cores },
    ],
  }, [times, ...layers.map(layer => layer.sums), times.map(() => cores)]);
  return plot.root;
}

function waitBar(waits, most) {
  return element('div.bar', {}, Object.entries(waits).sort().map(([wait, samples]) => {
    const part = element('span', { title: `${wait}: ${counted(samples, 'sample')}` });
    Object.assign(part.style, { width: `${100 * samples / most}%`, background: colour(wait) });
    return part;
  }));
}

const formatted = async query => element('pre.statement', {}, await ask('format', { query }).catch(() => query));

async function showPlan({ query, database, usesysid, query_id }) {
  const text = await ask('plan', { database, usesysid, query_id })
    .then(rows => rows.map(row => row.line).join('\n'), error => error.message);
  dialog('Plan at the last sample', [await formatted(query), element('pre', {}, text || 'No plan was sampled for this statement.')]);
}

export async function loadPage({ refresh }) {
  const load = await ask('load', { window_s: windowS });
  const onchange = event => { windowS = Number(event.target.value); refresh(); };
  const options = Object.entries(WINDOWS_S).map(([text, value]) => element('option', { value, selected: value === windowS }, text));
  return [
    section('Active sessions by wait event', chart(load), element('select', { onchange, ariaLabel: 'Period' }, options)),
    section('Top SQL', table(load.top, 'No statement was running at any sample of this period.', {
      'Load by wait': row => waitBar(row.waits, load.top[0].samples),
      'Sessions': row => (row.samples / (load.now_s - load.from_s)).toFixed(2),
      'Statement': row => code(row.query),
      'Role': row => row.role,
      'Database': row => row.database,
      '': row => row.database && button('Plan', () => showPlan(row)),
    })),
  ];
}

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
    'Transaction': row => row.transaction_s != null && `${Math.max(0, row.transaction_s).toFixed(1)} s`,
    'Memory': row => row.session_bytes != null && `${(row.session_bytes / 2 ** 20).toFixed(1)} MB`,
    'Statement': row => code(row.query),
    '': stopButton,
  }))];
}
