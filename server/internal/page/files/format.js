// Numbers and times as text.

/** @param {number} n */
export function number(n) {
  return n >= 100 ? Math.round(n).toLocaleString("en") : String(Number(n.toPrecision(2)));
}

/** @param {number} ms */
export function duration(ms) {
  if (ms < 1000) return `${number(ms)} ms`;
  if (ms < 120_000) return `${number(ms / 1000)} s`;
  return ms < 7_200_000 ? `${number(ms / 60_000)} min` : `${number(ms / 3_600_000)} h`;
}

/**
 * Returns a time span in whole units.
 * @param {number} ms
 */
export function age(ms) {
  const s = Math.max(0, Math.floor(ms / 1000));
  if (s < 120) return `${s} s`;
  if (s < 7200) return `${Math.floor(s / 60)} min`;
  return s < 172_800 ? `${Math.floor(s / 3600)} h` : `${Math.floor(s / 86_400)} days`;
}

/** @param {number} n */
export function bytes(n) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(n, 1)) / 3));
  return `${number(n / 1000 ** power)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

/**
 * Returns a time in the browser's time zone, with its date unless that is today.
 * @param {string | number} at
 */
export function time(at) {
  const t = new Date(at);
  const clock = t.toLocaleTimeString("en-GB");
  return t.toDateString() === new Date().toDateString() ? clock : `${t.toLocaleDateString("sv-SE")} ${clock}`; // 2026-12-31
}

/** @param {string} text */
export function capital(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** @param {import("./types.js").State} s */
export function clusterName({ name }) {
  return [name.id, name.place].filter(Boolean).join(" at ");
}
