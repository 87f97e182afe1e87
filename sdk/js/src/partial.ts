// Partials: records that the host has added up before a shuffle.

/** The totals of several records, including the one that carries them. */
export interface PartialTotals {
  count: number;
  /** Their least timestamp. */
  earliest: number;
  /** The fields that a record has had, at least as null. */
  numbers: Record<string, PartialNumbers | undefined>;
}

/** The totals of one field. They are decimal texts, so that none is rounded. */
export interface PartialNumbers {
  /** The number of records in which the field is a number. */
  count: number;
  sum: string;
  min: string | null;
  max: string | null;
}
