// The order of a list: the key of a column, with `-` in front if it descends. The empty text is the list's own order.

/** @typedef {string | number | null | undefined} SortValue */

/** Creating a collator takes milliseconds, so the first view does without. @type {Intl.Collator | undefined} */
let collator;

/** @param {string} order */
export const parseOrder = (order) => ({ key: order.replace(/^-/, ''), descending: order.startsWith('-') });

/** @param {string | number} a @param {string | number} b */
function compare(a, b) {
  if (typeof a === 'number' && typeof b === 'number') return a - b;
  // This also compares the digits of integers beyond 2^53 exactly.
  collator ??= new Intl.Collator('en', { numeric: true });
  return collator.compare(String(a), String(b));
}

/**
 * Unknown values come last in both directions, and equal rows keep their order.
 * @template R
 * @param {R[]} rows @param {(row: R) => SortValue} valueOf @param {boolean} descending
 */
export function sorted(rows, valueOf, descending) {
  const pairs = rows.map((row) => ({ row, value: valueOf(row) }));
  pairs.sort(({ value: a }, { value: b }) => {
    if (a == null || b == null) return Number(a == null) - Number(b == null);
    return descending ? compare(b, a) : compare(a, b);
  });
  return pairs.map(({ row }) => row);
}

/**
 * Returns the parameters with which the node sorts a list. An unknown order sorts by name.
 * @param {string} order @param {string[]} keys those that the route takes besides `name`
 */
export function sortParameters(order, keys) {
  const { key, descending } = parseOrder(order);
  return { sort: keys.includes(key) ? key : null, descending: descending || null };
}
