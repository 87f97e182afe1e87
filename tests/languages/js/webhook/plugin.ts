// Posts each poll, with a line for each record, and then commits it.

import { consumer, Retry } from "millstream-sdk";

export default consumer({ config: { url: "string" } }, async ({ poll, commit }, { url }) => {
  for (;;) {
    const lines = poll(500).map((record) => `${record.text()}\n`);
    if (lines.length === 0) continue;
    const headers = { "content-type": "text/plain" };
    const response = await fetch(url, { method: "POST", headers, body: lines.join("") });
    if (!response.ok) throw new Retry(`${url} answers ${response.status}`);
    commit();
  }
});
