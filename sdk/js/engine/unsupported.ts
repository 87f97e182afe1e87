// Stands for functions and classes that the engine lacks. Libraries may name them, but using one says why it fails.

export function unsupported(name: string, advice: string): () => never {
  // biome-ignore lint/complexity/useArrowFunction: it must work with `new`, `extends` and `instanceof`
  return function () {
    throw new TypeError(`${name} is not available in a plugin: ${advice}`);
  };
}
