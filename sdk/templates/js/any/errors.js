// The engine loses the text of a thrown string, except in `init`.

/** Wraps an exported function, so that a thrown string becomes an `Error` with that text. */
export function keepThrownText(exported) {
  return (...parameters) => {
    try {
      return exported(...parameters);
    } catch (thrown) {
      throw typeof thrown === "string" ? new Error(thrown) : thrown;
    }
  };
}
