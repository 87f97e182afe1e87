// QuickJS frees the layout of an object with the last object that has it, and builds it again for the next record.

const kept: object[] = [];

/** Keeps the layouts through which a literal with these fields passes. */
export function keepShapes(example: object): void {
  const fields = Object.entries(example);
  for (let count = 1; count <= fields.length; count++) kept.push(Object.fromEntries(fields.slice(0, count)));
}
