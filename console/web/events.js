// The page Events, and the events of a period on the page Load.
import { askSeldom, button, chip, choices, element, empty, forbidden, notice, section, table } from './elements.js';
import { clock, moment } from './units.js';
import { choose, chosenOf } from './view.js';

const KINDS = { Failover: 'failover', Restart: 'restart', Repair: 'repair', Backup: 'backup', Throttling: 'throttling' };
const TONES = { warning: 'warn', error: 'bad' };
const MAX_ROWS = 200;
const MAX_ROWS_OF_PERIOD = 10;

const labelOf = kind => Object.keys(KINDS).find(label => KINDS[label] === kind) ?? kind;
const gapNotice = error => error && notice(`Only recent events are shown: ${error}`, 'warn');

function eventsTable(events, ifNone, most, showLoad) {
  return element('div', {}, table(events.slice(0, most), ifNone, {
    'Time': row => element('time', {}, moment(row.last_ms / 1000)),
    'Kind': row => chip(TONES[row.level] ?? '', labelOf(row.kind), row.level),
    'Instance': row => row.instance,
    'Event': row => [row.message, row.count > 1 && ` (${row.count} times since ${clock(row.first_ms / 1000)})`, element('small.detail', {}, row.detail)],
    ...showLoad && { '': row => button('Load', () => showLoad(row.first_ms / 1000, row.last_ms / 1000)) },
  }, row => row.id), events.length > most && empty(`${events.length - most} earlier ones are not shown.`));
}

// A period that ends now also has the events of the last seconds, which the charts lack.
export async function eventsOfPeriod(fresh_s, from_s, to_s = Infinity) {
  const { events, error } = await askSeldom(fresh_s, 'events');
  return { events: events.filter(event => event.last_ms >= from_s * 1000 && event.first_ms < to_s * 1000), error };
}

export const eventsSection = ({ events, error }) =>
  section('Events', [gapNotice(error), eventsTable(events, 'No event was recorded in this period.', MAX_ROWS_OF_PERIOD)]);

export async function eventsPage({ about, refresh, showLoad }) {
  if (!about.may_monitor) return forbidden('Events');
  const { events, error } = await askSeldom(0, 'events');
  const chosenKind = chosenOf('kind', Object.values(KINDS), null);
  const shown = events.filter(event => !chosenKind || event.kind === chosenKind);
  const show = kind => {
    choose({ kind });
    refresh();
  };
  return [section('Events', [
    gapNotice(error),
    eventsTable(shown, 'There are none.', chosenKind ? Infinity : MAX_ROWS, showLoad),
  ], choices('Kind', { All: null, ...KINDS }, chosenKind, show))];
}
