// Corrects the number formats for which FormatJS takes another pattern than Node.js.

type ToParts = (value: number) => Intl.NumberFormatPart[];

const FormatJs = Intl.NumberFormat;

export function correct(format: Intl.NumberFormat): void {
  const formatToParts = correctedParts(format);
  if (!formatToParts) return;
  const write = (value: number) => formatToParts(value).reduce((text, part) => text + part.value, "");
  Object.defineProperties(format, { formatToParts: { value: formatToParts }, format: { value: write } });
}

function correctedParts(format: Intl.NumberFormat): ToParts | undefined {
  const options = format.resolvedOptions();
  const { locale, style, notation, unit, unitDisplay, currencyDisplay, compactDisplay } = options;
  const variant = (changes: Intl.NumberFormatOptions) => new FormatJs(locale, { ...options, ...changes });
  if (style === "currency" && currencyDisplay !== "name") {
    // A symbol never stands beside a word like "billion".
    const short = compactDisplay === "long" ? variant({ compactDisplay: "short" }) : format;
    return (value) => {
      const parts = FormatJs.prototype.formatToParts.call(short, value);
      if (!parts.some(({ type }) => type === "nan" || type === "infinity")) return parts;
      // Only a digit needs a space after a code like CHF, so these are written as with a sign like ¥.
      const currency = parts.find(({ type }) => type === "currency");
      const withSign = variant({ currency: "JPY", currencyDisplay: "narrowSymbol" }).formatToParts(value);
      return withSign.map((part) => (part.type === "currency" && currency) || part);
    };
  }
  // The notation, and not the style, chooses between the two patterns for percentages.
  if (style === "percent" && notation === "compact") return scaled(variant({ style: "unit", unit: "percent" }), 2);
  if (unit === "percent" && notation !== "compact" && unitDisplay !== "long") {
    return scaled(variant({ style: "percent" }), -2);
  }
  return undefined;
}

/** Moves the decimal point in the number's text, because a multiplication would round. */
function scaled(format: Intl.NumberFormat, places: number): ToParts {
  return (value) => {
    const number = Number(value);
    const isExact = typeof value === "bigint" || (typeof value === "string" && /^[-+\d.e]+$/i.test(value));
    const [digits, exponent = 0] = `${isExact ? value : number}`.split(/e/i);
    const moved = number && Number.isFinite(number) ? `${digits}e${Number(exponent) + places}` : number;
    const parts = format.formatToParts(moved as number);
    return parts.map((part) => (part.type === "percentSign" ? { ...part, type: "unit" } : part));
  };
}
