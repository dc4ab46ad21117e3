// A live time series chart, drawn by uPlot.

import { element, time, useEffect, useRef, useState } from "./dom.js";
import { printable, timeParts } from "./format.js";

// They have enough contrast in both themes. style.css has the same ones for the legend.
const COLORS = ["#5b74f2", "#14a89a", "#e8912d", "#c75bd6", "#e5566d", "#3aa5e0", "#8aa629"];
const AXIS = { stroke: "#838ca0", font: "11px Inter, system-ui, sans-serif", ticks: { show: false } };
const GRID = { stroke: "#838ca026", width: 1 };
const POWERS_OF_TEN = {
  splits: (_, __, min, max) => Array.from({ length: Math.floor(Math.log10(max / min)) + 1 }, (_, power) => min * 10 ** power),
  filter: (_, splits) => splits,
};
const HEIGHT = 164;
const MIN_SPAN_SECONDS = 15;
/** A longer time without a sample is drawn as a gap. */
const GAP_SECONDS = 5;

/**
 * Shows the last `seconds` of the series `names`, whose values are in `point[field]` of the `points`. `format` turns a value into
 * text, and the y axis reaches at least to `minimum`. `marks` are times that get a vertical line, and `message` is shown if there is
 * no value.
 */
export function Chart({ title, note, points, field, names, seconds = 60, marks = [], message, ...style }) {
  const [canvas, plot] = [useRef(null), useRef(null)];
  const [cursor, setCursor] = useState(null);
  const now = Date.now() / 1000;
  const data = columnsOf(points.filter((point) => point.time >= now - seconds - GAP_SECONDS), field, names);
  // The shortest range grows with the timeline, so that a page that was just opened is not almost blank.
  const span = seconds > 60 ? seconds : Math.min(seconds, Math.max(MIN_SPAN_SECONDS, now - (points[0]?.time ?? now)));
  useEffect(() => {
    plot.current = new Plot(canvas.current, names, style, setCursor);
    return () => plot.current.destroy();
  }, [JSON.stringify(names)]);
  useEffect(() => plot.current.draw(data, [now - span, now], marks), [points.at(-1), JSON.stringify(names), seconds]);

  // The legend has the values under the pointer, or else the newest.
  const position = cursor ?? data[0].length - 1;
  const legend = (name, series) =>
    element(`span.series.color-${series % COLORS.length}`, {}, element("span", {}, printable(name)), element("b", {}, style.format(data[series + 1][position])));
  const isBlank = data.slice(1).every((values) => values.every((value) => value === null));
  return element("section.card.chart", { "data-chart": title },
    element("header", {}, element("h2", {}, title), element("span.note", {}, note)),
    element("div.plot", {}, element("div", { ref: canvas }), element("p.message", {}, isBlank && message && element("span", {}, message))),
    element("div.legend", {}, names.map(legend),
      element("span.when", {}, cursor === null ? `Times in ${timeParts(now * 1000).zone}` : time(data[0][position] * 1000))));
}

/** Returns the times and each series as a list, as uPlot takes them. */
function columnsOf(points, field, names) {
  const data = [[], ...names.map(() => [])];
  const add = (time, values) => {
    data[0].push(time);
    names.forEach((name, series) => data[series + 1].push(Number.isFinite(values[name]) ? values[name] : null));
  };
  for (const point of points) {
    if (point.time - data[0].at(-1) > GAP_SECONDS) add(point.time - 1, {});
    add(point.time, point[field]);
  }
  return data;
}

/** The canvas of a chart. uPlot owns its elements, and Preact leaves them alone. */
class Plot {
  #plot;
  #canvas;
  #names;
  #window = [0, 1];
  #marks = [];
  #observer = new ResizeObserver(() => this.#plot.setSize(this.#size()));

  constructor(canvas, names, { format, minimum, isFilled = false, isLogarithmic = false }, onCursor) {
    Object.assign(this, { format, minimum, isFilled, isLogarithmic, onCursor });
    [this.#canvas, this.#names] = [canvas, names];
    this.#plot = new uPlot(this.#options(), [[], ...names.map(() => [])], canvas);
    this.#observer.observe(canvas);
  }

  draw(data, window, marks) {
    [this.#window, this.#marks] = [window, marks];
    this.#plot.setData(data);
  }

  destroy() {
    this.#observer.disconnect();
    this.#plot.destroy();
  }

  #size() {
    return { width: this.#canvas.clientWidth, height: HEIGHT };
  }

  #options() {
    const series = this.#names.map((_, position) => {
      const color = COLORS[position % COLORS.length];
      const points = { show: false, size: 4, fill: color, filter: isolatedPoints };
      return { stroke: color, width: 1.75, fill: this.isFilled ? `${color}24` : undefined, points };
    });
    const linear = { range: (_, __, max) => [0, Math.max((max ?? 0) * 1.15, this.minimum)] };
    const logarithmic = {
      distr: 3,
      range: (_, min, max) => [10 ** Math.floor(Math.log10(Math.min(min || Infinity, this.minimum / 10))), Math.max((max ?? 0) * 1.5, this.minimum)],
    };
    return {
      ...this.#size(),
      padding: [10, 18, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false }, sync: { key: "time" } },
      scales: { x: { range: () => this.#window }, y: this.isLogarithmic ? logarithmic : linear },
      axes: [
        { ...AXIS, grid: GRID, size: 26, space: 90, values: (_, times) => times.map((time) => timeParts(time * 1000).clock) },
        { ...AXIS, grid: GRID, size: 62, space: 34, values: (_, values) => values.map(this.format), ...(this.isLogarithmic && POWERS_OF_TEN) },
      ],
      series: [{}, ...series],
      hooks: { setCursor: [(plot) => this.onCursor(plot.cursor.idx ?? null)], draw: [(plot) => this.#drawMarks(plot)] },
    };
  }

  #drawMarks(plot) {
    const { ctx, bbox } = plot;
    ctx.save();
    Object.assign(ctx, { strokeStyle: AXIS.stroke, lineWidth: devicePixelRatio });
    ctx.setLineDash([4 * devicePixelRatio, 3 * devicePixelRatio]);
    ctx.beginPath();
    for (const time of this.#marks.filter((time) => time > this.#window[0])) {
      const x = plot.valToPos(time, "x", true);
      ctx.moveTo(x, bbox.top);
      ctx.lineTo(x, bbox.top + bbox.height);
    }
    ctx.stroke();
    ctx.restore();
  }
}

/** A value between two gaps has no line, so it is drawn as a dot. */
function isolatedPoints(plot, series) {
  const has = (position) => Number.isFinite(plot.data[series][position]);
  return [...plot.data[series].keys()].filter((position) => has(position) && !has(position - 1) && !has(position + 1));
}
