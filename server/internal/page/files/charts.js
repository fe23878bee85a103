// The charts of the last hour, and the tables that are their legends.

import { byId, h, show } from "./dom.js";
import { bytes, duration, number, time } from "./format.js";
import { byName } from "./nodes.js";

/** @import {LagReport, Step, Transition} from "./types.js" */
/** @typedef {Map<string, (number | null)[]>} Lines the values of each line, by name */

const stepSeconds = 5;
const colours = 6;
const dashes = [[], [7, 4], [2, 3]];

/** @type {Step[]} */
let steps = [];
/** @type {Transition[]} */
let changes = [];

/** @param {string} name of a custom property of the style sheet */
function colour(name) {
  return getComputedStyle(document.body).getPropertyValue(`--${name}`);
}

/** One chart with its legend. */
class Chart {
  /** @type {import("uplot") | undefined} */
  #plot;
  #shape = "";
  #unit;
  #place;
  #caption;
  /** @type {(at: number | undefined) => void} shows the legend with the values at an index; undefined for the newest */
  #showLegend = () => {};

  /**
   * @param {string} id of its figure
   * @param {(value: number) => string} unit
   */
  constructor(id, unit) {
    const [, place, caption] = byId(id, HTMLElement).children;
    if (!(place instanceof HTMLElement) || !caption) throw new Error(`${id} is no chart`);
    this.#place = place;
    this.#caption = caption;
    this.#unit = unit;
    // A plot that is narrower than its axes, even for a moment, loses its cursor.
    new ResizeObserver(() => place.clientWidth > 100 && this.#plot?.setSize(this.#size())).observe(place);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.#plot?.redraw(false, true));
    for (const type of ["pointerover", "pointerleave"]) {
      caption.addEventListener(type, ({ target }) => {
        const row = type === "pointerover" && target instanceof Element ? target.closest("tbody tr") : null;
        this.#plot?.setSeries(row instanceof HTMLTableRowElement ? row.sectionRowIndex + 1 : null, { focus: true });
      });
    }
  }

  #size() {
    return { width: this.#place.clientWidth, height: 170 };
  }

  /**
   * @param {number[]} times
   * @param {Lines} lines
   * @param {(name: string) => number} style number of the colour and dash of a line
   * @param {string[]} titles of the columns of the legend
   * @param {(name: string, values: number[]) => (number | undefined)[]} figures values of these columns
   */
  show(times, lines, style, titles, figures) {
    this.#showLegend = (at = times.length - 1) => this.#legend(time((times[at] ?? 0) * 1000).slice(-8), at, lines, style, titles, figures);
    const styles = [...lines.keys()].map(style);
    if (!this.#plot || styles.join() !== this.#shape) {
      this.#plot?.destroy();
      this.#shape = styles.join();
      this.#plot = new uPlot(this.#options(styles), [], this.#place);
    }
    this.#plot.setData([times, ...lines.values()]);
    this.#showLegend(indexAtCursor(this.#plot));
  }

  /**
   * @param {string} moment title of the first column
   * @param {number} at index of its values
   * @param {Lines} lines
   * @param {(name: string) => number} style
   * @param {string[]} titles
   * @param {(name: string, values: number[]) => (number | undefined)[]} figures
   */
  #legend(moment, at, lines, style, titles, figures) {
    const rows = [...lines].map(([name, values]) => {
      const cells = figures(
        name,
        values.filter((v) => v !== null),
      );
      const swatch = h("span", { class: `swatch dash${style(name) % dashes.length}`, style: `color: var(--line${colourOf(style(name))})` });
      return h(
        "tr",
        {},
        h("th", { scope: "row" }, swatch, name),
        [values.at(at), ...cells].map((v) => h("td", {}, typeof v === "number" ? this.#unit(v) : "–")),
      );
    });
    const head = h(
      "tr",
      {},
      h("td"),
      [moment, ...titles].map((title) => h("th", { scope: "col" }, title)),
    );
    show(this.#caption, rows.length > 0 ? h("table", {}, h("thead", {}, head), h("tbody", {}, rows)) : h("p", { class: "detail" }, "No values yet."));
  }

  /**
   * @param {number[]} styles
   * @returns {import("uplot").Options}
   */
  #options(styles) {
    const axis = { stroke: () => colour("soft"), font: "11px system-ui, sans-serif", ticks: { show: false }, grid: { stroke: () => colour("grid"), width: 1 } };
    return {
      ...this.#size(),
      padding: [18, 26, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false }, points: { size: 7 }, sync: { key: "charts" } },
      focus: { alpha: 0.15 },
      scales: { y: { range: (_, __, most) => [0, Math.max(most * 1.1, 1)] } },
      axes: [
        {
          ...axis,
          size: 24,
          space: 70,
          values: (_, at) =>
            at.map((t) =>
              time(t * 1000)
                .slice(-8)
                .replace(/:00$/, ""),
            ),
        },
        { ...axis, size: 58, values: (_, at) => at.map(this.#unit) },
      ],
      series: [
        {},
        ...styles.map((i) => ({
          stroke: () => colour(`line${colourOf(i)}`),
          dash: dashes[i % dashes.length]?.map((length) => length * devicePixelRatio),
          width: 1.5,
          points: { show: false },
        })),
      ],
      hooks: { draw: [markChanges], setCursor: [(plot) => this.#showLegend(indexAtCursor(plot))] },
    };
  }
}

/**
 * Returns undefined if the cursor is hidden; uPlot may then keep its last index.
 * @param {import("uplot")} plot
 */
function indexAtCursor({ cursor }) {
  return (cursor.left ?? -1) < 0 ? undefined : (cursor.idx ?? undefined);
}

/**
 * Colours and dashes change with each line, and the first 18 pairs differ.
 * @param {number} style
 */
function colourOf(style) {
  return (style + Math.floor(style / colours)) % colours;
}

/**
 * Draws a line with the name of the new primary at each change.
 * @param {import("uplot")} plot
 */
function markChanges(plot) {
  const { ctx, bbox } = plot;
  ctx.save();
  ctx.strokeStyle = ctx.fillStyle = colour("text");
  ctx.font = `${11 * devicePixelRatio}px system-ui, sans-serif`;
  ctx.lineWidth = devicePixelRatio;
  ctx.textAlign = "right";
  ctx.textBaseline = "bottom";
  ctx.setLineDash([]);
  let free = Number.POSITIVE_INFINITY; // labels end left of this
  for (const t of changes.toReversed()) {
    const x = plot.valToPos(Date.parse(t.at) / 1000, "x", true);
    if (!t.from || !t.timeline || !(x >= bbox.left && x <= bbox.left + bbox.width)) continue;
    ctx.beginPath();
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
    ctx.stroke();
    if (x >= free) continue;
    const label = `primary → ${t.to}`;
    const width = ctx.measureText(label).width;
    const end = Math.max(x, width);
    ctx.fillText(label, end, bbox.top - 3);
    free = end - width - 6;
  }
  ctx.restore();
}

const lagChart = new Chart("chart-lag", duration);
const walChart = new Chart("chart-wal", bytes);
const tpsChart = new Chart("chart-tps", number);

/** Returns the end of the newest step that the charts have. */
export function newestStep() {
  return steps.at(-1)?.end ?? 0;
}

/**
 * @param {Step[]} fresh the steps after newestStep
 * @param {LagReport} lag
 * @param {Transition[]} transitions
 * @param {string[]} members
 * @param {string} only the member whose lines are wanted; "" for all
 * @param {number} now Unix time of the companion in seconds
 */
export function showCharts(fresh, lag, transitions, members, only, now) {
  const last = now - (now % stepSeconds);
  steps = [...steps, ...fresh].filter((s) => s.end > last - 3600 && s.end <= last);
  changes = transitions;
  const byEnd = new Map(steps.map((s) => [s.end, s]));
  /** @type {number[]} */
  const times = [];
  const end = Math.max(newestStep(), last - stepSeconds); // the companion may not have ended the last step yet
  for (let t = Math.min(steps[0]?.end ?? end, end - 60); t <= end; t += stepSeconds) times.push(t);

  const names = members.toSorted(byName);
  /**
   * @param {"lag" | "tps"} key
   * @returns {Lines}
   */
  const linesOf = (key) => {
    const present = names.filter((name) => (!only || name === only) && steps.some((s) => Object.hasOwn(s[key], name)));
    /** @type {(name: string, values?: Record<string, number>) => number | null} */
    const of = (name, values) => (values && Object.hasOwn(values, name) ? (values[name] ?? null) : null);
    return new Map(present.map((name) => [name, times.map((t) => of(name, byEnd.get(t)?.[key]))]));
  };
  /** @param {string} name */
  const style = (name) => Math.max(0, names.indexOf(name));
  /** @type {(name: string, values: number[]) => (number | undefined)[]} */
  const meanAndPeak = (_, v) => (v.length > 0 ? [v.reduce((a, b) => a + b) / v.length, Math.max(...v)] : [undefined, undefined]);

  lagChart.show(times, linesOf("lag"), style, ["p50", "p95", "p99", "peak"], (name, values) => {
    const q = lag.replicas?.find((r) => r.name === name)?.["1h"];
    if (!q?.samples) return [undefined, undefined, undefined, meanAndPeak(name, values)[1]];
    return [q.p50_ms, q.p95_ms, q.p99_ms, Math.max(q.p99_ms, ...values)]; // the quantiles have other samples than the line
  });
  walChart.show(times, new Map([["primary", times.map((t) => byEnd.get(t)?.wal ?? null)]]), () => 0, ["mean", "peak"], meanAndPeak);
  tpsChart.show(times, linesOf("tps"), style, ["mean", "peak"], meanAndPeak);
}
