// Plots the differences between the counters that the overview carries. Nodes keep no history, so this tab does.

const WINDOW_S = 300;
const FIRST_WINDOW_S = 30;
const GAP_S = 15; // no line is drawn over a longer time without samples

const live = document.getElementById("live");
const storageKey = `plots-${document.body.dataset.cluster}`;
const kept = JSON.parse(sessionStorage.getItem(storageKey)) ?? { points: [], sample: {}, time: 0 };

const digits = (number) => number.toLocaleString("en", { maximumSignificantDigits: 3 });
const secondsText = (seconds) => (seconds >= 1 ? `${digits(seconds)} s` : `${digits(seconds * 1000)} ms`);

function sizeText(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${digits(bytes / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

// As Prometheus estimates it: linear within the bucket, and the last bound for the bucket that has none.
function quantile(buckets, share) {
  const sorted = [...buckets].sort(([a], [b]) => a - b);
  let rank = share * sorted.reduce((sum, [, count]) => sum + count, 0);
  let lower = 0;
  for (const [upper, count] of sorted) {
    if (count && rank <= count) return upper === Infinity ? lower : lower + ((upper - lower) * rank) / count;
    rank -= count;
    lower = upper;
  }
  return null;
}

// Each node is compared with itself, so one that joins, dies or restarts makes no spike.
function pointOf(time, sample, before) {
  const point = { time, operations: null, errors: null, stored: null, disk: null };
  const buckets = new Map();
  for (const [name, node] of Object.entries(sample)) {
    point.stored += node.stored_bytes;
    point.disk += node.disk_bytes;
    const old = before[name];
    const seconds = node.uptime_s - old?.uptime_s;
    if (!(seconds > 0) || node.operations < old.operations) continue;
    point.operations += (node.operations - old.operations) / seconds;
    point.errors += (node.errors - old.errors) / seconds;
    node.counts.forEach((count, at) => {
      const bound = node.bounds_s[at] ?? Infinity;
      buckets.set(bound, (buckets.get(bound) ?? 0) + count - old.counts[at]);
    });
  }
  return { ...point, median: quantile(buckets, 0.5), p99: quantile(buckets, 0.99) };
}

// Says which figures of a point lack nodes or partitions, and which lack all of them.
function withCoverage(point, { nodes, lacks_nodes, coverage }) {
  if (!Object.keys(nodes).length) return { ...point, unknown: Object.keys(point) };
  const partial = lacks_nodes ? ["operations", "errors", "disk"] : [];
  if (coverage === "none") return { ...point, stored: null, partial, unknown: ["stored"] };
  return { ...point, partial: coverage === "some" ? [...partial, "stored"] : partial };
}

// Returns the function that draws the kept points. `steps` are the allowed distances of the lines of the grid.
function plot(name, fields, text, steps) {
  const card = document.getElementById(`plot-${name}`);
  const canvas = card.querySelector(".canvas");
  const figures = [...card.querySelectorAll("dd")];
  const size = () => ({ width: canvas.clientWidth, height: canvas.clientHeight });
  const axis = {
    stroke: () => getComputedStyle(canvas).color,
    font: `11px ${getComputedStyle(canvas).fontFamily}`,
    grid: { stroke: () => getComputedStyle(canvas).borderTopColor, width: 1 },
    ticks: { show: false },
  };
  const showFigures = (at) =>
    fields.forEach((field, number) => {
      const { [field]: value, partial, unknown } = kept.points.at(at ?? -1) ?? {};
      const known = value == null ? "–" : `${partial?.includes(field) ? "at least " : ""}${text(value)}`;
      figures[number].textContent = unknown?.includes(field) ? "unknown" : known;
    });
  const clock = (time) => new Date(time * 1000).toLocaleTimeString("en-GB");
  const lines = figures.map((figure, number) => {
    const stroke = getComputedStyle(figure).getPropertyValue("--node");
    return { stroke, width: 1.5, fill: number ? undefined : `${stroke}1c`, points: { show: false } };
  });
  const options = {
    ...size(),
    padding: [10, 26, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    scales: {
      x: { range: (_, first, last) => [Math.min(first, last - FIRST_WINDOW_S), last] },
      y: { range: (_, __, highest) => [0, highest * 1.15 || steps[0] * 2] },
    },
    axes: [
      { ...axis, grid: { show: false }, size: 26, space: 90, values: (_, times) => times.map(clock) },
      { ...axis, size: 60, space: 24, incrs: steps, values: (_, values) => values.map((value) => (value ? text(value) : "0")) },
    ],
    series: [{}, ...lines],
    hooks: { setCursor: [(chart) => showFigures(chart.cursor.idx)] },
  };
  const columns = () => ["time", ...fields].map((field) => kept.points.map((point) => point[field] ?? null));
  const chart = new uPlot(options, columns(), canvas);
  new ResizeObserver(() => chart.setSize(size())).observe(canvas);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => chart.redraw(true, true));
  showFigures();
  return () => {
    chart.setData(columns());
    showFigures(chart.cursor.idx);
  };
}

function record() {
  const [time, sample] = [Date.now() / 1000, JSON.parse(live.dataset.sample)];
  const isAfterGap = time - kept.time > GAP_S;
  kept.points = kept.points.filter((point) => point.time > time - WINDOW_S && point.time < time);
  if (isAfterGap && kept.points.length) kept.points.push({ time: time - 0.001 });
  kept.points.push(withCoverage(pointOf(time, sample.nodes, isAfterGap ? {} : kept.sample), sample));
  Object.assign(kept, { time, sample: sample.nodes });
  sessionStorage.setItem(storageKey, JSON.stringify(kept));
}

const decimalSteps = (from, count) => [...Array(count).keys()].flatMap((power) => [1, 2, 5].map((each) => +`${each}e${from + power}`));

record();
const draws = [
  plot("operations", ["operations", "errors"], digits, decimalSteps(0, 9)),
  plot("latency", ["median", "p99"], secondsText, decimalSteps(-4, 7)),
  plot("storage", ["stored", "disk"], sizeText, [...Array(50).keys()].map((power) => 2 ** power)),
];
live.addEventListener("refreshed", () => {
  record();
  for (const draw of draws) draw();
});
