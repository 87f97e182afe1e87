// my-plugin: keeps the records whose value contains a text, and masks another text in them.

import { transform } from "millstream-sdk";

// Return the record to keep it, null to drop it, or an output to replace it. An exception rejects it.
export default transform({ config: { contains: "string", mask: "string?" } }, (record, { contains, mask }) => {
  const text = record.text();
  if (!text.includes(contains)) return null;
  return mask && text.includes(mask) ? { value: text.replaceAll(mask, "***") } : record;
});
