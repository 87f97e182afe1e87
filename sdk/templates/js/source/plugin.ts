// my-plugin: sends numbered records, one at each interval, and continues at its saved position.

import { send, source } from "millstream-sdk";

export default source({ config: { text: "string", every_ms: "integer", last: "integer?" } }, (self, config) => {
  const sent = self.loadPosition<number>() ?? 0;
  for (let number = sent + 1; number <= (config.last ?? Infinity); number++) {
    send({ value: `${config.text} ${number}` });
    // In one commit with the record.
    self.savePosition(number);
    self.sleep(config.every_ms);
  }
});
