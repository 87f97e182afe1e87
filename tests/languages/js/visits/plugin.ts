// @ts-nocheck: the libraries' types are not installed. It spends its time in time zones and URLs, which the engine has in JavaScript.

import { formatInTimeZone, getTimezoneOffset } from "date-fns-tz";
import { transform } from "millstream-sdk";
import { z } from "zod";

const Visit = z.object({ user: z.string(), at: z.iso.datetime(), zone: z.string(), url: z.url() });

function localTime(at: Date, zone: string) {
  return { local: formatInTimeZone(at, zone, "yyyy-MM-dd HH:mm:ssXXX"), offset: getTimezoneOffset(zone, at) };
}

function page(address: string) {
  const url = new URL(address);
  return { host: url.hostname, path: url.pathname, campaign: url.searchParams.get("utm_campaign") };
}

export default transform((record) => {
  const { user, at, zone, url } = Visit.parse(record.json());
  return { json: { user, ...localTime(new Date(at), zone), ...page(url) } };
});
