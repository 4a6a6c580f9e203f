// Charts of one period. They share the cursor, and dragging over any of them narrows the period.
import { element } from './elements.js';
import { bytes, clock, count, day, moment, percent } from './units.js';

const AXIS = { stroke: '#7a8794', font: '11px system-ui, sans-serif', grid: { stroke: '#8882', width: 1 }, ticks: { show: false }, gap: 4 };
const POWERS_OF_TWO = Array.from({ length: 60 }, (_, power) => 2 ** power);
const LEGEND_WIDTH = 320;
const MARK_COLOUR = '#d64545';
const plots = new Set();

export const sum = values => values.reduce((total, value) => total + value, 0);

export function painted(node, style) {
  Object.assign(node.style, style);
  return node;
}

export const swatch = background => painted(element('span.swatch'), { background });

export function releaseRemovedCharts() {
  for (const plot of plots) if (!plot.root.isConnected && plots.delete(plot)) plot.destroy();
}

// A dotted line at each of these times.
function drawMarks(plot, marks_s) {
  const { ctx, bbox } = plot;
  ctx.save();
  Object.assign(ctx, { strokeStyle: MARK_COLOUR, lineWidth: devicePixelRatio }).setLineDash([2, 3].map(length => length * devicePixelRatio));
  ctx.beginPath();
  for (const x of marks_s.map(at_s => plot.valToPos(at_s, 'x', true)).filter(x => x >= bbox.left && x <= bbox.left + bbox.width)) {
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
  }
  ctx.stroke();
  ctx.restore();
}

// `onCursor` is told the bar under the cursor, or null.
function chart({ from_s, bar_s, bars, marks_s, narrow }, { width, height, top, yAxis, series, values, onCursor }) {
  const tick = (at_s, step_s) => step_s >= 3600 && clock(at_s) === '00:00:00' ? day(at_s) : clock(at_s, step_s);
  function onSelect({ select, posToVal }) {
    const [left_s, right_s] = [select.left, select.left + select.width].map(x => posToVal(x, 'x'));
    if (select.width > 0) narrow(Math.floor(left_s), Math.ceil(right_s));
  }
  const plot = new uPlot({
    width, height, padding: [8, 26, 0, 0], legend: { show: false },
    axes: [
      { ...AXIS, space: 60, size: 24, gap: 7, values: (_plot, ticks, _axis, _space, step_s) => ticks.map(at_s => at_s % 1 ? '' : tick(at_s, step_s)) },
      { ...AXIS, ...yAxis },
    ],
    scales: { x: { range: [from_s, from_s + bars * bar_s] }, y: { range: [0, top] } },
    cursor: {
      y: false, points: { show: false }, drag: { setScale: false, dist: 4 },
      sync: { key: 'period', filters: { pub: type => type !== 'mouseup' && type !== 'mousedown' } },
    },
    hooks: { setSelect: [onSelect], setCursor: [({ cursor }) => onCursor(cursor.idx)], draw: [plot => drawMarks(plot, marks_s)] },
    series: [{}, ...series],
  }, [Array.from({ length: bars }, (_, bar) => from_s + (bar + 0.5) * bar_s), ...values]);
  plots.add(plot);
  onCursor(null);
  return plot.root;
}

// Each series is the sum up to its layer, and the highest is drawn first.
export function stackedChart(period, layers, cores, width) {
  const { from_s, to_s, bar_s, bars } = period;
  const sessions = ({ samples }, bar) => bar == null ? sum(samples) / (to_s - from_s) : samples[bar] / Math.min(bar_s, to_s - from_s - bar * bar_s);
  let sums = Array(bars).fill(0);
  const stacked = layers.map(layer => sums = sums.map((below, bar) => below + sessions(layer, bar)));
  const legend = element('div.legend');
  const entry = (mark, name, value) => element('div', { title: name }, mark, element('span.name', {}, name), element('b', {}, value));
  const onCursor = bar => legend.replaceChildren(
    element('small', {}, bar == null ? 'Mean of the period' : moment(from_s + bar * bar_s, bar_s)),
    ...layers.map(layer => entry(swatch(layer.colour), layer.label, sessions(layer, bar).toFixed(2))),
    entry(element('span.swatch.dashed'), 'Cores of this instance', cores));
  const bar = { width: 0, points: { show: false }, paths: uPlot.paths.bars({ size: [0.86] }) };
  return element('div.load', {}, chart(period, {
    width: width > 2.5 * LEGEND_WIDTH ? width - LEGEND_WIDTH : width, height: 200, top: Math.max(cores, ...sums) * 1.1, onCursor,
    yAxis: { size: 34, values: (_, ticks) => ticks.map(count) },
    series: [...layers.map(layer => ({ ...bar, fill: layer.colour })).reverse(), { stroke: AXIS.stroke, dash: [6, 4], points: { show: false } }],
    values: [...stacked.reverse(), sums.map(() => cores)],
  }), legend);
}

// Beside the title are the values at the cursor, or else each line's last.
export function lineChart(period, title, unit, lines, width) {
  const readings = element('div.readings');
  const onCursor = bar => readings.replaceChildren(...lines.map(({ name, label, colour, values }) => {
    const value = bar == null ? values.at(-1) ?? values.at(-2) : values[bar];
    return element('b', { title: name }, swatch(colour), label && `${label} `, value == null ? '–' : unit(value));
  }));
  // A value between two gaps has no line.
  const lonely = values => [...values.keys()].filter(bar => values[bar] != null && values[bar - 1] == null && values[bar + 1] == null);
  const most = Math.max(0, ...lines.flatMap(line => line.values));
  return element('figure', {}, element('figcaption', {}, title, readings), chart(period, {
    width, height: 86, top: Math.min(most * 1.15 || 1, unit === percent ? 100 : Infinity), onCursor,
    yAxis: { size: 54, space: 20, values: (_, ticks) => ticks.map(value => value && unit(value)), ...unit === bytes && { incrs: POWERS_OF_TWO } },
    series: lines.map(({ colour, values }) => ({
      stroke: colour, fill: `${colour}14`, width: 1.5, points: { show: false, size: 4, fill: colour, filter: () => lonely(values) },
    })),
    values: lines.map(line => line.values),
  }));
}
