// Small parts that several views use. A tone is good, busy, warn, bad or idle, and has a shape as well as a colour.

import { html, svg } from "./dom.js";
import { explainOsErrors } from "./os-errors.js";

const ICONS = {
  good: "M3 8.5l3.5 3.5 6.5-7.5",
  busy: "M2.5 8h11M9 3.5l4.5 4.5-4.5 4.5",
  warn: "M8 2.5v6.5M8 13v.5",
  bad: "M4 4l8 8M12 4l-8 8",
  idle: "M4 8h8",
};

export const icon = (tone) =>
  svg("svg.icon", { class: tone, viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: ICONS[tone] }));

export const badge = (tone, text) => html("span.badge", { class: tone, "data-key": text }, icon(tone), text);

export const heading = (title, note) => html("header", html("h2", title), note && html("span.muted", note));

export const empty = (text) => html("p.empty", sentence(text));

export const notice = (tone, text) => html("p.notice", { class: tone }, sentence(text));

/** A message of the node, which has commands in backticks. */
export const sentence = (text) =>
  text.split("`").map((part, index) => (index % 2 ? html("code", part) : explainOsErrors(part)));

/** Illustrates a number that stands beside it. */
export const bar = (part) => html("span.bar", { "aria-hidden": "true", style: { "--part": Math.min(part || 0, 1) } });

/** Pairs of a name and a value. Those without a value are left out. */
export function facts(pairs) {
  const fact = ([name, value]) => value && html("div", html("dt", name), html("dd", value));
  return html("dl.facts", pairs.map(fact).filter(Boolean));
}

export function table(label, titles, rows) {
  const head = html(
    "thead",
    html(
      "tr",
      titles.map((title) => html("th", { scope: "col" }, title)),
    ),
  );
  return html("table", { "aria-label": label }, head, html("tbody", rows));
}

/** The keyboard can scroll it. */
export const scroller = (label, ...content) =>
  html("div.scroller", { tabindex: 0, role: "group", "aria-label": label }, content);
