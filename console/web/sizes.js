// The page Sizes.
import { painted } from './charts.js';
import { ask, askSeldom, counted, element, empty, numeric, section, table } from './elements.js';
import { bytes, count } from './units.js';
import { choose, chosenOf } from './view.js';

const FRESH_S = 30;

const qualified = row => [element('span.empty', {}, `${row.schema}.`), row.name,
  row.partitions > 0 && element('small', {}, ` ${counted(row.partitions, 'partition')}`)];
const part = (kind, size, most) => painted(element(`span.${kind}`), { width: `${100 * size / most || 0}%` });
const key = (kind, text) => element('small.key', {}, element(`span.swatch.${kind}`), text);

function sizeSections({ tables, indexes }) {
  const most = tables[0]?.bytes;
  return [
    section('Largest tables', table(tables, 'This database has no tables.', {
      'Size': row => element('div.bar', {}, part('of-table', row.table_bytes, most), part('of-index', row.index_bytes, most)),
      'Name': qualified,
      'Total': numeric(row => bytes(row.bytes)),
      'Table': numeric(row => bytes(row.table_bytes)),
      'Indexes': numeric(row => bytes(row.index_bytes)),
      'Estimated rows': numeric(row => row.rows == null ? '–' : count(row.rows)),
    }), key('of-table', 'Table'), key('of-index', 'Indexes')),
    section('Largest indexes', table(indexes, 'This database has no indexes.', {
      'Size': row => element('div.bar', {}, part('of-index', row.bytes, indexes[0].bytes)),
      'Name': qualified,
      'On table': row => row.table,
      'Total': numeric(row => bytes(row.bytes)),
      'Scans on this instance': numeric(row => count(row.scans)),
    })),
  ];
}

export async function sizesPage({ about, refresh }) {
  const names = (await ask('databases')).map(row => row.name);
  const database = chosenOf('database', names, about.database);
  const onchange = event => { choose({ database: event.target.value }); refresh(); };
  const options = names.map(value => element('option', { value, selected: value === database }, value));
  return [
    element('div.toolbar', {}, element('h2', {}, 'Database'), element('select', { onchange, ariaLabel: 'Sizes of' }, options)),
    ...await askSeldom(FRESH_S, 'sizes', { database }).then(sizeSections, error => [section('Sizes', empty(error.message))]),
  ];
}
