// Keeps the data of FormatJS small, because it is part of the snapshot. The build loads that data after this file.

/** A global of componentize-qjs. */
declare const __cqjs: { runGc(): void };

const service = Intl.DateTimeFormat as unknown as {
  tzData: Record<string, unknown>;
  __addTZData(data: { zones: string[] }): void;
  __addLocaleData(entry: { data: object }): void;
};
const { tzData, __addTZData: addZones, __addLocaleData: addLocale } = service;

// Each zone is unpacked at its first use.
service.__addTZData = (data) => {
  for (const packed of data.zones) {
    const name = packed.slice(0, packed.indexOf("|"));
    const get = () => {
      addZones({ ...data, zones: [packed] });
      service.tzData = Object.defineProperty(tzData, name, { value: service.tzData[name] });
      return tzData[name];
    };
    Object.defineProperty(tzData, name, { get, enumerable: true, configurable: true });
  }
};

// date-format.ts has its own patterns and names. It asks FormatJS only for hour cycles and offsets.
service.__addLocaleData = (entry) => {
  Object.assign(entry.data, {
    formats: { gregory: { Hv: "H v", hv: "h a v" } },
    timeZoneName: {},
    calendarData: {},
    intervalFormats: { intervalFormatFallback: "{0} - {1}" },
    intervalFormatTemplates: undefined,
  });
  addLocale(entry);
  __cqjs.runGc();
};
