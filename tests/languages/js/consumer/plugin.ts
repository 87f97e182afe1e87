// Sends each record on, with its partition and offset.

import { send, sink } from "millstream-sdk";

export default sink({ config: { version: "integer?" } }, (record) => {
  send({ key: record.key, value: `${record.partition}:${record.offset}:${record.text()}` });
});
