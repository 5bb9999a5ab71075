// Line charts over time.
import { render, svg } from './dom.js'

const margin = { left: 48, right: 4, top: 8, bottom: 20 }
const secondsPerTick = [10, 30, 60, 120, 300, 600, 900, 1800]

/** Returns up to five round values from 0 to max or above. */
function valueTicks(max) {
  const power = 10 ** Math.floor(Math.log10(max / 4))
  const step = [1, 2, 5, 10].map(n => n * power).find(step => 4 * step >= max)
  return Array.from({ length: Math.ceil(max / step) + 1 }, (_, i) => i * step)
}

/** Returns about `most` round times between from and to, as [milliseconds, label]. */
function timeTicks(from, to, most) {
  const step = 1000 * (secondsPerTick.find(s => (to - from) / (1000 * s) <= most) ?? 3600),
    ticks = []
  for (let at = Math.ceil(from / step) * step; at <= to; at += step) {
    ticks.push([at, new Date(at).toLocaleTimeString('en-GB', { timeStyle: step < 60_000 ? 'medium' : 'short' })])
  }
  return ticks
}

/** Returns the data of a path through points [x, y], with a gap at each null. */
const pathThrough = points => points.map((p, i) => (p ? `${points[i - 1] ? 'L' : 'M'}${p}h0` : '')).join('')

/**
 * Draws a chart into parent.
 * from, to: the period in milliseconds, which the values of each series divide into equal steps.
 * series: a list of {label, tone, values, area}; a value of null is a gap.
 * format: returns the text of a value, with its unit.
 * marks: a list of {at, tone, label}, drawn as vertical lines.
 */
export function drawChart(parent, { from, to, series, format, marks }) {
  const width = parent.clientWidth,
    height = parent.clientHeight,
    steps = series[0].values.length
  const right = width - margin.right,
    bottom = height - margin.bottom,
    stepWidth = (right - margin.left) / steps
  if (stepWidth <= 0) return render(parent)
  const ticks = valueTicks(Math.max(...series.flatMap(s => s.values)) || 1)
  const x = at => margin.left + ((right - margin.left) * (at - from)) / (to - from)
  const y = value => bottom - ((bottom - margin.top) * value) / ticks.at(-1)

  const drawSeries = ({ tone, values, area }) => {
    const points = values.map((v, i) => (v === null ? null : [margin.left + (i + 0.5) * stepWidth, y(v)]))
    return svg(
      'g',
      { class: tone },
      area && svg('path', { class: 'area', d: `${pathThrough(points)}V${bottom}H${points[0][0]}Z` }),
      svg('path', { class: 'line', d: pathThrough(points) }),
    )
  }
  const describeStep = i => {
    const begin = from + (i * (to - from)) / steps,
      end = begin + (to - from) / steps
    return (
      new Date(end).toLocaleTimeString('en-GB') +
      ': ' +
      [
        ...series.map(s => `${s.label} ${s.values[i] === null ? '–' : format(s.values[i])}`),
        ...marks.filter(m => m.at >= begin && m.at < end).map(m => m.label),
      ].join(', ')
    )
  }
  render(
    parent,
    svg(
      'svg',
      { width, height, role: 'img', 'aria-label': describeStep(steps - 1) },
      ticks.map(value => [
        svg('line', { class: 'grid', x1: margin.left, x2: right, y1: y(value), y2: y(value) }),
        svg(
          'text',
          { class: 'value-tick', x: margin.left - 6, y: y(value) + 4, 'text-anchor': 'end' },
          value ? format(value) : 0,
        ),
      ]),
      timeTicks(from, to, width / 85)
        .filter(([at]) => x(at) < right - 12)
        .map(([at, label]) => [
          svg('line', { class: 'grid', x1: x(at), x2: x(at), y1: bottom, y2: bottom + 4 }),
          svg('text', { class: 'time-tick', x: x(at), y: height - 3, 'text-anchor': 'middle' }, label),
        ]),
      marks
        .filter(m => m.at >= from && m.at <= to)
        .map(m => svg('line', { class: `mark ${m.tone}`, x1: x(m.at), x2: x(m.at), y1: margin.top, y2: bottom })),
      series.map(drawSeries),
      series[0].values.map((_, i) =>
        svg(
          'rect',
          {
            class: 'step',
            x: margin.left + i * stepWidth,
            y: margin.top,
            width: stepWidth,
            height: bottom - margin.top,
          },
          svg('title', {}, describeStep(i)),
        ),
      ),
    ),
  )
}
