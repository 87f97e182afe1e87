// Reads the tables of a page.

/** Returns the rows of the table with this name, each as an object with the texts of its columns. */
export function rowsOf(page, name) {
  const rows = page.getByRole('table', { name, exact: true }).locator('tbody tr');
  const read = (rows) =>
    rows.map((row) => [...row.cells].map((cell) => [cell.dataset.label, cell.innerText.replace(/\s+/g, ' ').trim()]));
  return rows.evaluateAll(read).then((found) => found.map(Object.fromEntries));
}
