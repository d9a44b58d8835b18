// Converts config values to and from units. For example, 604800000 ms is shown as "7 days", and can
// be typed that way.

const SPANS = [["day", 86_400_000n], ["hour", 3_600_000n], ["minute", 60_000n], ["second", 1000n], ["ms", 1n]];
const SIZES = [["TiB", 2n ** 40n], ["GiB", 2n ** 30n], ["MiB", 2n ** 20n], ["KiB", 2n ** 10n], ["byte", 1n]];
const ABBREVIATIONS = { d: "day", h: "hour", m: "minute", min: "minute", s: "second", b: "byte" };
const NO_LIMIT = 2n ** 63n - 1n;

/**
 * Returns the units that suit a config, largest first, and the size of the unit that the config is
 * stored in.
 */
function scale(name) {
  const span = /\.(ms|seconds|minutes|hours)$/.exec(name)?.[1];
  if (span) return [SPANS, SPANS.find(([unit]) => span.startsWith(unit))[1]];
  return /\.bytes$/.test(name) ? [SIZES, 1n] : [];
}

/** Formats a value in the largest unit that divides it exactly. Returns "" for a config without a unit. */
export function inUnits(name, value) {
  const [units, own] = scale(name);
  if (!units || !/^-?\d+$/.test(value ?? "")) return "";
  const amount = BigInt(value);
  if (amount === NO_LIMIT || (amount === -1n && /(^|^log\.)retention\./.test(name))) return "no limit";
  if (amount <= 0n) return "";
  const [unit, size] = units.find(([, each]) => (amount * own) % each === 0n);
  const count = (amount * own) / size;
  return `${count.toLocaleString("en")} ${unit}${count === 1n || /^ms|iB$/.test(unit) ? "" : "s"}`;
}

/**
 * Converts typed text such as "7 days" to the config's unit. Text without a known unit is returned
 * unchanged, for the cluster to validate.
 */
export function fromUnits(name, text) {
  const [units, own] = scale(name);
  if (units && text.trim() === "no limit") return /retention\./.test(name) && !/delete\./.test(name) ? "-1" : `${NO_LIMIT}`;
  const [, digits, word] = /^\s*(\d+|\d{1,3}(?:,\d{3})+)\s*([a-z]+)\s*$/i.exec(text) ?? [];
  const wanted = ABBREVIATIONS[word?.toLowerCase()] ?? word?.toLowerCase();
  const found = units?.find(([unit]) => [unit.toLowerCase(), `${unit}s`].includes(wanted));
  if (!found) return text;
  const amount = BigInt(digits.replaceAll(",", "")) * found[1];
  return amount % own ? text : `${amount / own}`;
}

export const unitHint = (name) => (scale(name)[0] === SPANS ? "or with a unit: 7 days, 12 h, 30 s" : scale(name)[0] ? "or with a unit: 512 MiB, 2 GiB" : "");
