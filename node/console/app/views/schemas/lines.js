// Indents JSON, and compares two texts line by line.

/** @typedef {{kind: 'same' | 'removed' | 'added', text: string}} Line */

/** A longer comparison would stall the page. The differing middle is then shown as replaced. */
const CELLS_MAX = 16_000_000;
/** A container without containers in it stays on one line up to this length. */
const INLINE_CHARACTERS = 90;
const INDENT_MAX = 40;

/** Indents valid JSON. Numbers keep their digits, and members their order. @param {string} json */
export function indented(json) {
  const tokens = json.match(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g) ?? [];
  let text = '';
  let depth = 0;
  const lineBreak = () => `\n${'  '.repeat(Math.min(depth, INDENT_MAX))}`;
  for (let at = 0; at < tokens.length; at++) {
    const token = tokens[at];
    if (token === '{' || token === '[') {
      const inline = depth > 0 || tokens.length === 2 ? inlineAt(tokens, at) : undefined;
      if (inline) {
        text += inline.text;
        at = inline.end;
      } else {
        depth++;
        text += token + lineBreak();
      }
    } else if (token === '}' || token === ']') {
      depth--;
      text += lineBreak() + token;
    } else text += token === ',' ? token + lineBreak() : token === ':' ? ': ' : token;
  }
  return text;
}

/** Returns the container at `start` in one line, unless it is long or has objects. @param {string[]} tokens @param {number} start */
function inlineAt(tokens, start) {
  let text = '';
  let depth = 0;
  for (let end = start; end < tokens.length && text.length <= INLINE_CHARACTERS; end++) {
    const token = tokens[end];
    if (token === '{' && end > start) return undefined;
    text += token === ',' || token === ':' ? `${token} ` : token;
    if (token === '{' || token === '[') depth++;
    if ((token === '}' || token === ']') && --depth === 0) return { text, end };
  }
  return undefined;
}

/**
 * Returns the lines of both texts, with a longest common subsequence as `same`. A comma at the end of a line makes no
 * difference, because it changes whenever a member is appended.
 * @param {string} before @param {string} after @returns {Line[]}
 */
export function differences(before, after) {
  const olds = before.split(/\r?\n/);
  const news = after.split(/\r?\n/);
  const [a, b] = [olds, news].map((lines) => lines.map((line) => line.replace(/,$/, '')));
  let start = 0;
  while (start < a.length && a[start] === b[start]) start++;
  let rows = a.length - start;
  let columns = b.length - start;
  while (rows > 0 && columns > 0 && a[start + rows - 1] === b[start + columns - 1]) {
    rows--;
    columns--;
  }
  // The length of the common subsequence of the lines from `row` and from `column` on.
  const lengths = new Uint16Array(rows * columns <= CELLS_MAX ? rows * columns : 0);
  /** @param {number} row @param {number} column */
  const common = (row, column) => (row < rows && column < columns ? (lengths[row * columns + column] ?? 0) : 0);
  for (let cell = lengths.length - 1; cell >= 0; cell--) {
    const row = Math.floor(cell / columns);
    const column = cell % columns;
    const isSame = a[start + row] === b[start + column];
    lengths[cell] = isSame
      ? common(row + 1, column + 1) + 1
      : Math.max(common(row + 1, column), common(row, column + 1));
  }
  const same = (/** @type {string} */ text) => /** @type {Line} */ ({ kind: 'same', text });
  const lines = news.slice(0, start).map(same);
  for (let row = 0, column = 0; row < rows || column < columns;) {
    if (row < rows && column < columns && a[start + row] === b[start + column]) {
      lines.push(same(news[start + column++]));
      row++;
    } else if (row < rows && common(row + 1, column) >= common(row, column + 1)) {
      lines.push({ kind: 'removed', text: olds[start + row++] });
    } else lines.push({ kind: 'added', text: news[start + column++] });
  }
  return lines.concat(news.slice(start + columns).map(same));
}
