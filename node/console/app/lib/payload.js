// The bytes of keys, values and headers. The API sends them as text, or in base64 if they are not UTF-8.

/** @typedef {string | Uint8Array<ArrayBuffer> | null} Payload text, other bytes, or null */
/**
 * @typedef {{key?: string | null, key_base64?: string, key_decoded?: Api<'Decoded'> | null,
 *   value?: string | null, value_base64?: string, value_decoded?: Api<'Decoded'> | null}} KeyAndValue
 */

const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'));

/** @param {KeyAndValue} fields @param {'key' | 'value'} name @returns {Payload} */
export function payloadOf(fields, name) {
  const base64 = fields[`${name}_base64`];
  if (base64 === undefined) return fields[name] ?? null;
  const binary = atob(base64);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < binary.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

/** Returns the JSON of bytes that have a schema, and else the bytes. @param {KeyAndValue} fields @param {'key' | 'value'} name */
export const readableOf = (fields, name) => fields[`${name}_decoded`]?.json ?? payloadOf(fields, name);

/** The reverse of `payloadOf`. @param {'key' | 'value'} name @param {Payload} payload @returns {KeyAndValue} */
export function fieldOf(name, payload) {
  if (payload === null || typeof payload === 'string') return { [name]: payload };
  let binary = '';
  for (let at = 0; at < payload.length; at += 8192) binary += String.fromCharCode(...payload.subarray(at, at + 8192));
  return { [`${name}_base64`]: btoa(binary) };
}

/** @param {NonNullable<Payload>} payload */
export const bytesOf = (payload) => (typeof payload === 'string' ? new TextEncoder().encode(payload) : payload);

/** Returns undefined if the bytes are not UTF-8. A byte order mark is kept. @param {Uint8Array} bytes */
export function textOf(bytes) {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return undefined;
  }
}

/** `00 ff 1a`. @param {Uint8Array} bytes */
export const hexOf = (bytes) => Array.from(bytes, (byte) => HEX[byte]).join(' ');

/** Returns undefined unless the text has only pairs of hex digits and white space. @param {string} text */
export function parseHex(text) {
  const digits = text.replace(/\s+/g, '');
  if (digits.length % 2 !== 0 || /[^0-9a-f]/i.test(digits)) return undefined;
  return Uint8Array.from({ length: digits.length / 2 }, (_, at) => parseInt(digits.slice(2 * at, 2 * at + 2), 16));
}

/** Lines with the offset, the hex digits and the ASCII characters. @param {Uint8Array} bytes @param {number} width */
export function hexDump(bytes, width) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += width) {
    const row = bytes.subarray(at, at + width);
    const ascii = String.fromCharCode(...row.map((byte) => (byte >= 32 && byte < 127 ? byte : 0xb7)));
    lines.push(`${at.toString(16).padStart(4, '0')}  ${hexOf(row).padEnd(3 * width)} ${ascii}`);
  }
  return lines.join('\n');
}

/** Shows control characters as their pictures, and marks those that would reorder the text. @param {string} text */
export function visible(text) {
  return text.replace(/(?![\t\n])\p{Cc}|\p{Bidi_Control}/gu, (found) => {
    const code = found.charCodeAt(0);
    return code < 32 ? String.fromCharCode(0x2400 + code) : `‹U+${code.toString(16).toUpperCase().padStart(4, '0')}›`;
  });
}

/** Lets the browser save a file. @param {string} name @param {Blob} blob */
export function download(name, blob) {
  const href = URL.createObjectURL(blob);
  Object.assign(document.createElement('a'), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
