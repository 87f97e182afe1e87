// Saves the text of a pipeline as a file.

/** @param {string} pipeline @param {string} text */
export function download(pipeline, text) {
  const href = URL.createObjectURL(new Blob([text], { type: 'application/yaml' }));
  Object.assign(document.createElement('a'), { href, download: `${pipeline}.yaml` }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
