// Replaces each value by a service's answer for it.

import { transform } from "millstream-sdk";

export default transform({ config: { url: "string" } }, async (record, { url }) => {
  const response = await fetch(url + record.text());
  return { value: await response.text() };
});
