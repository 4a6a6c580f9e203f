// The page Events, and the events of a period on the page Load.
import { askSeldom, button, chip, choices, element, empty, section, table } from './elements.js';
import { clock, moment } from './units.js';

const KINDS = { Failover: 'failover', Restart: 'restart', Repair: 'repair', Backup: 'backup', Throttling: 'throttling' };
const TONES = { warning: 'warn', error: 'bad' };
const MAX_ROWS = 200;
const MAX_ROWS_OF_PERIOD = 10;
let chosenKind = null;

const labelOf = kind => Object.keys(KINDS).find(label => KINDS[label] === kind) ?? kind;

function eventsTable(events, ifNone, most, showLoad) {
  return element('div', {}, table(events.slice(0, most), ifNone, {
    'Time': row => element('time', {}, moment(row.last_ms / 1000)),
    'Kind': row => chip(TONES[row.level] ?? '', labelOf(row.kind), row.level),
    'Instance': row => row.instance,
    'Event': row => [row.message, row.count > 1 && ` (${row.count} times since ${clock(row.first_ms / 1000)})`, element('small.detail', {}, row.detail)],
    ...showLoad && { '': row => button('Load', () => showLoad(row.first_ms / 1000, row.last_ms / 1000)) },
  }), events.length > most && empty(`${events.length - most} earlier ones are not shown.`));
}

// A period that ends now also has the events of the last seconds, which the charts lack.
export async function eventsOfPeriod(fresh_s, from_s, to_s = Infinity) {
  const { events } = await askSeldom(fresh_s, 'events');
  return events.filter(event => event.last_ms >= from_s * 1000 && event.first_ms < to_s * 1000);
}

export const eventsSection = events => section('Events', eventsTable(events, 'Nothing happened in this period.', MAX_ROWS_OF_PERIOD));

export async function eventsPage({ about, refresh, showLoad }) {
  if (!about.may_monitor) return [section('Events', empty('This page is for members of pg_monitor.'))];
  const { events, error } = await askSeldom(0, 'events');
  const shown = events.filter(event => !chosenKind || event.kind === chosenKind);
  const choose = kind => {
    chosenKind = kind;
    refresh();
  };
  return [section('Events', [
    error && element('p.notice.warn', {}, `Only recent events are shown: ${error}`),
    eventsTable(shown, 'There are none.', chosenKind ? Infinity : MAX_ROWS, showLoad),
  ], choices('Kind', { All: null, ...KINDS }, chosenKind, choose))];
}
