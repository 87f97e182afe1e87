// @ts-nocheck: the libraries' types are not installed. The key of a record names the library to try.

import Ajv from "ajv";
import axios from "axios";
import { addDays, format, parseISO } from "date-fns";
import _ from "lodash";
import { DateTime } from "luxon";
import { transform } from "millstream-sdk";
import OpenAI from "openai";
import Papa from "papaparse";
import UAParser from "ua-parser-js";
import { v4, v5, v7, validate } from "uuid";
import { z } from "zod";

const isOrder = new Ajv().compile({ type: "object", required: ["id"] });

const libraries = {
  zod: (text) => z.url().parse(text),
  lodash: (text) => _.template("<%= name %>")({ name: _.camelCase(text) }),
  "date-fns": (text) => format(addDays(parseISO(text), 1), "EEEE, d MMMM"),
  luxon: (text) => DateTime.fromISO(text).setZone("Europe/Berlin").toFormat("d LLLL HH:mm ZZ"),
  uuid: (text) => validate(v4()) && validate(v7()) && v5(text, v5.DNS),
  ajv: (text) => isOrder(JSON.parse(text)) || isOrder.errors[0].message,
  "ua-parser-js": (text) => new UAParser(text).getBrowser().name,
  papaparse: (text) => Papa.parse(text).data[0][1],
  // These two need a service at the URL in the value.
  axios: async (url) => (await axios.post(url, { id: 1 })).data.choices[0].message.content,
  async openai(baseURL) {
    const client = new OpenAI({ baseURL, apiKey: "test", maxRetries: 0 });
    const answer = await client.chat.completions.create({ model: "m", messages: [{ role: "user", content: "hi" }] });
    return answer.choices[0].message.content;
  },
};

export default transform({ config: z.object({ prefix: z.string().default("") }) }, async (record, { prefix }) => ({
  value: prefix + (await libraries[record.keyText()](record.text())),
}));
