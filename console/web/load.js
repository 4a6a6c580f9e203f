// The page Load: the history of a period.
import { lineChart, painted, releaseRemovedCharts, stackedChart, swatch } from './charts.js';
import { ask, askSeldom, button, choices, code, counted, dialog, element, empty, formatted, notice, numeric, section, sortable, table } from './elements.js';
import { eventsOfPeriod, eventsSection } from './events.js';
import { bytes, clock, count, day, milliseconds, moment, percent, zone } from './units.js';
import { choose, chosen, chosenOf } from './view.js';

const WINDOWS_S = { '1 min': 60, '5 min': 300, '1 hour': 3600, '6 hours': 21600, '1 day': 86400, '7 days': 604800 };
const DIMENSIONS = { Wait: 'wait', Statement: 'statement', Role: 'role', Application: 'application', Client: 'client', Instance: 'instance' };
const ORDERS = ['load', 'calls', 'total_time', 'mean_time', 'rows_per_call'];
const CHARTS = {
  commits_per_s: ['Commits per second', count],
  connections: ['Connections', count],
  errors_per_s: ['Errors per second', count],
  deadlocks_per_s: ['Deadlocks per second', count],
  statement_ms: ['Statement latency', milliseconds],
  percentiles_ms: ['Latency percentiles', milliseconds],
  commit_ms: ['Commit latency', milliseconds],
  processor_percent: ['Processor', percent],
  memory_bytes: ['Memory', bytes],
  cache_hit_percent: ['Cache hits', percent],
  storage_reads_per_s: ['Storage reads per second', count],
  lag_ms: ['Reader lag', milliseconds],
  free_disk_bytes: ['Free disk', bytes],
  backlog_ms: ['Write backlog', milliseconds],
  throttled_by_quorum: ['Sessions throttled by the quorum', count],
  throttled_by_coalescing: ['Sessions throttled by coalescing', count],
  throttled_by_reader: ['Sessions throttled by a reader', count],
  throttled_by_archive: ['Sessions throttled by the archive', count],
};
const PERCENTILE_COLOURS = { p50: '#8b97a3', p95: '#8d79d6', p99: '#c265b5' };
const CHART_WIDTH = 340;
const TYPING_MS = 250;
// What is shown before and after an event.
const AROUND_EVENT_S = 150;
const PALETTE = ['#3b7dd8', '#e8833a', '#3fa66b', '#8d79d6', '#e9b949', '#39b8cf', '#d64545', '#c265b5', '#27508c'];
const GREY = '#a9b3bd';
// By event, or else by its type.
const WAIT_COLOURS = {
  CPU: '#3fa66b', 'IO:QuorumCommit': '#3b7dd8', 'IO:PageFetch': '#39b8cf', 'IO:WriteThrottle': '#9cc2f0',
  IO: '#27508c', 'Lock:transactionid': '#e8833a',
  'Lock:tuple': '#e9b949', Lock: '#d64545', IPC: '#c265b5', Timeout: '#8d79d6', Client: '#8b97a3',
};
const waitColour = wait => WAIT_COLOURS[wait] ?? WAIT_COLOURS[wait.split(':')[0]] ?? GREY;
const instanceColour = name => PALETTE[(Number(name.match(/\d+$/) ?? 1) - 1) % PALETTE.length] ?? GREY;

let searchTimer;
let lastColours = new Map();

// The periods that were dragged over, each within the one before. The URL has them as `from-to_from-to`, in seconds.
const chosenZooms = () => chosen('zoom')?.match(/\d{1,12}-\d{1,12}/g) ?? [];

function chosenPeriod() {
  const [from_s, to_s] = chosenZooms().at(-1)?.split('-').map(Number) ?? [];
  return to_s > from_s ? { window_s: to_s - from_s, to_s } : { window_s: chosenOf('window', Object.values(WINDOWS_S), 300) };
}

// Opens this page at the time of an event.
export function showLoad(from_s, to_s) {
  choose({ zoom: `${Math.floor(from_s) - AROUND_EVENT_S}-${Math.ceil(to_s) + AROUND_EVENT_S}` });
  location.hash = '#load';
}

// A layer keeps its colour for as long as it is shown.
function coloured(layers, by) {
  const free = PALETTE.filter(colour => !layers.some(({ name }) => lastColours.get(name) === colour));
  const colourOf = { wait: waitColour, instance: instanceColour }[by] ?? (name => lastColours.get(name) ?? free.shift());
  lastColours = new Map(layers.map(({ name }) => [name, name == null ? GREY : colourOf(name)]));
  return layers.map(({ name, samples }) => ({ samples, colour: lastColours.get(name), label: (name ?? 'Others') || '(no name)' }));
}

function metricsSection(period, { charts, percentiles_ms }, width) {
  if (!charts) return section('Instances', empty('These charts are for members of pg_read_all_stats.'));
  const percentiles = Object.entries(percentiles_ms).map(([name, values]) => ({ name, label: name, values, colour: PERCENTILE_COLOURS[name] }));
  const linesOf = key => key === 'percentiles_ms' ? percentiles : Object.entries(charts[key]).filter(([, values]) => values.some(value => value != null))
    .map(([name, values]) => ({ name, values, colour: instanceColour(name) }));
  const isQuiet = key => /^(backlog|throttled)_/.test(key) && !linesOf(key).some(({ values }) => values.some(value => value > 0));
  const shown = Object.keys(CHARTS).filter(key => key === 'lag_ms' ? linesOf(key).length : !isQuiet(key));
  const rows = Math.ceil(shown.length / Math.max(1, Math.floor(width / CHART_WIDTH)));
  const each = Math.floor(width / Math.ceil(shown.length / rows));
  return section('Instances', element('div.charts', {}, shown.map(key => lineChart(period, ...CHARTS[key], linesOf(key), each))),
    ...linesOf('memory_bytes').map(({ name, colour }) => element('small.key', {}, swatch(colour), name)));
}

function waitBar(waits, most) {
  return element('div.bar', {}, Object.entries(waits).sort().map(([wait, samples]) =>
    painted(element('span', { title: `${wait}: ${counted(samples, 'sample')}` }), { width: `${100 * samples / most}%`, background: waitColour(wait) })));
}

async function showPlans({ query, usesysid, datid, query_id, plans }, bar_s) {
  const all = Object.entries(plans).sort(([, one_s], [, other_s]) => other_s - one_s);
  const shown = await Promise.all(all.slice(0, 5).map(async ([plan, at_s]) => {
    const text = await ask('plan', { usesysid, datid, query_id, plan: Number(plan) }).catch(error => error.message);
    return [element('small', {}, `Last seen ${moment(at_s, bar_s)}`), element('pre', {}, text ?? 'This plan is no longer kept.')];
  }));
  dialog(`${counted(all.length, 'plan')} in this period`, [await formatted(query), ...shown.flat()]);
}

function searchField(refresh) {
  function oninput({ target }) {
    choose({ search: target.value });
    clearTimeout(searchTimer);
    searchTimer = setTimeout(refresh, TYPING_MS);
  }
  const label = 'Search statements';
  return element('input', { id: 'search', type: 'search', placeholder: label, ariaLabel: label, maxLength: 200, value: chosen('search') ?? '', oninput });
}

// The server sorts and searches, since it sends only the first statements.
function statementsSection({ statements, charts, from_s, to_s, bar_s }, asked, refresh) {
  const figure = (order, show) => sortable(numeric(show), order === asked.sort, () => {
    choose({ sort: order });
    refresh();
  });
  const mostSamples = Math.max(...statements.map(row => row.samples));
  const none = charts ? 'No statement' : 'No statement that you may see';
  const ifNone = asked.search.trim() ? `${none} of this period matches.` : `${none} was recorded in this period.`;
  return section('Top SQL', table(statements, ifNone, {
    'Load by wait': row => waitBar(row.waits, mostSamples),
    'Sessions': figure('load', row => (row.samples / (to_s - from_s)).toFixed(2)),
    'Statement': row => code(row.query),
    'Calls': figure('calls', row => row.calls.toLocaleString('en')),
    'Total time': figure('total_time', row => row.calls ? milliseconds(row.time_us / 1000) : '–'),
    'Mean time': figure('mean_time', row => row.calls ? milliseconds(row.time_us / row.calls / 1000) : '–'),
    'Rows/call': figure('rows_per_call', row => row.calls ? count(row.rows / row.calls) : '–'),
    'Role': row => row.role,
    'Database': row => row.database,
    '': row => Object.keys(row.plans).length > 0 && button('Plan', () => showPlans(row, bar_s)),
  }, row => [row.usesysid, row.datid, row.query_id]), searchField(refresh));
}

export async function loadPage({ about, refresh }) {
  const show = view => {
    choose(view);
    refresh();
  };
  const zooms = chosenZooms();
  const by = chosenOf('by', Object.values(DIMENSIONS), 'wait');
  const asked = { ...chosenPeriod(), by, sort: chosenOf('sort', ORDERS, 'load'), search: chosen('search') ?? '' };
  const { window_s } = asked;
  const fresh_s = window_s < 3600 ? 0 : Math.min(60, window_s / 360);
  const load = await askSeldom(fresh_s, 'load', asked);
  const { from_s, to_s, bar_s } = load;
  const happened = about.may_monitor ? await eventsOfPeriod(fresh_s, from_s, asked.to_s && to_s) : { events: [] };
  const marks_s = happened.events.filter(event => event.kind === 'failover' || event.level !== 'info').map(event => event.first_ms / 1000);
  const period = { ...load, marks_s, narrow: (left_s, right_s) => show({ zoom: [...zooms, `${left_s}-${right_s}`].join('_') }) };
  const width = document.getElementById('page').clientWidth - 40;
  const isNarrowed = zooms.length > 0;
  const end = day(from_s) === day(to_s) ? `${clock(to_s, bar_s)} ${zone(to_s)}` : moment(to_s, bar_s);
  const hidden = 'This page shows only the load of your own roles. Members of pg_read_all_stats see that of all roles.';
  releaseRemovedCharts();
  return [
    element('div.toolbar', {},
      element('h2', {}, `${day(from_s)}, ${clock(from_s, bar_s)} to ${end}`),
      isNarrowed ? button('Zoom out', () => show({ zoom: zooms.slice(0, -1).join('_') })) : element('small', {}, 'Drag over a chart to narrow the period.'),
      choices('Period', WINDOWS_S, !isNarrowed && window_s, chosen_s => show({ window: chosen_s, zoom: null }))),
    section('Active sessions', [!load.charts && notice(hidden), stackedChart(period, coloured(load.layers, by), load.cores, width)],
      choices('Divide by', DIMENSIONS, by, dimension => show({ by: dimension }))),
    metricsSection(period, load, width),
    statementsSection(load, asked, refresh),
    ...about.may_monitor ? [eventsSection(happened)] : [],
  ];
}
