// Numbers and lists for people. An unknown number becomes a dash.

const orDash = (format) => (value) => (value === null || value === undefined ? "–" : format(value));
const rounded = (value) => value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 });

export const number = orDash((value) => (value > 0 && value < 0.05 ? "<0.1" : rounded(value)));

export const percent = orDash((part) => `${(part * 100).toFixed(1).replace(/\.0$/, "")}%`);

export const size = orDash((bytes) => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  return `${rounded(bytes / 1024 ** power)} ${units[power]}`;
});

export const latency = orDash((us) => {
  if (us < 1e3) return `${rounded(us)} µs`;
  return us < 1e6 ? `${rounded(us / 1e3)} ms` : `${rounded(us / 1e6)} s`;
});

export const duration = orDash((ms) => {
  const seconds = ms / 1000;
  const [length, unit] = [
    [86400, "d"],
    [3600, "h"],
    [60, "min"],
  ].find(([length]) => seconds >= 2 * length) ?? [1, "s"];
  return `${Math.round(seconds / length)} ${unit}`;
});

export const moment = (date) => date.toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" });

export const plural = (count, one, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;

/** `n1, n2, n3 and 4 more`. */
export function list(names, limit = 4) {
  const shown = names.length > limit ? [...names.slice(0, limit - 1), `${names.length - limit + 1} more`] : names;
  return new Intl.ListFormat("en-GB").format(shown);
}

/** Sorts n2 before n10. */
export const naturally = new Intl.Collator("en", { numeric: true }).compare;

export const sum = (items, valueOf) => items.reduce((total, item) => total + (valueOf(item) ?? 0), 0);
