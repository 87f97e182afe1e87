// Prints the OpenAPI document of the binary $MILLSTREAM.
import { startNode } from './node.js';

const node = await startNode();
try {
  console.log(JSON.stringify(await node.api('GET', '/v1/openapi.json')));
} finally {
  await node.stop();
}
