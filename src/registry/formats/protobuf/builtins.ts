// The files that a schema can import without a reference. Confluent's serializers never register
// google/protobuf, google/type or confluent, and expect the registry to know them.

import type { DescFile } from "@bufbuild/protobuf";
import * as pb from "@bufbuild/protobuf/wkt";
import { compileProto } from "./compile.ts";

/** Numbers the comma-separated declarations consecutively. */
function numbered(declarations: string, first = 1): string {
  return declarations
    .split(", ")
    .map((each, i) => `${each} = ${first + i};`)
    .join(" ");
}

const message = (name: string, fields: string): string => `message ${name} { ${numbered(fields)} }`;
const enumOf = (name: string, values: string): string => `enum ${name} { ${numbered(values, 0)} }`;
const use = (name: string): string => `import "google/protobuf/${name}.proto";`;
const date = "int32 year, int32 month, int32 day";
const time = "int32 hours, int32 minutes, int32 seconds, int32 nanos";
const metaTargets = {
  file: "File",
  message: "Message",
  field: "Field",
  enum: "Enum",
  enum_value: "EnumValue",
};

/** By path without the extension. The folder is the package. */
const definitions = new Map(
  Object.entries({
    "google/type/calendar_period": enumOf(
      "CalendarPeriod",
      "CALENDAR_PERIOD_UNSPECIFIED, DAY, WEEK, FORTNIGHT, MONTH, QUARTER, HALF, YEAR",
    ),
    "google/type/color":
      use("wrappers") +
      message("Color", "float red, float green, float blue, google.protobuf.FloatValue alpha"),
    "google/type/date": message("Date", date),
    "google/type/datetime": `${use("duration")}
    message DateTime {
      ${numbered(`${date}, ${time}`)}
      oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; }
    }
    ${message("TimeZone", "string id, string version")}`,
    "google/type/dayofweek": enumOf(
      "DayOfWeek",
      "DAY_OF_WEEK_UNSPECIFIED, MONDAY, TUESDAY, WEDNESDAY, THURSDAY, FRIDAY, SATURDAY, SUNDAY",
    ),
    "google/type/decimal": message("Decimal", "string value"),
    "google/type/expr": message(
      "Expr",
      "string expression, string title, string description, string location",
    ),
    "google/type/fraction": message("Fraction", "int64 numerator, int64 denominator"),
    "google/type/interval":
      use("timestamp") +
      message(
        "Interval",
        "google.protobuf.Timestamp start_time, google.protobuf.Timestamp end_time",
      ),
    "google/type/latlng": message("LatLng", "double latitude, double longitude"),
    "google/type/localized_text": message("LocalizedText", "string text, string language_code"),
    "google/type/money": message("Money", "string currency_code, int64 units, int32 nanos"),
    "google/type/month": enumOf(
      "Month",
      "MONTH_UNSPECIFIED, JANUARY, FEBRUARY, MARCH, APRIL, MAY, JUNE, JULY, AUGUST, SEPTEMBER, OCTOBER, NOVEMBER, DECEMBER",
    ),
    "google/type/phone_number": `message PhoneNumber {
      ${message("ShortCode", "string region_code, string number")}
      oneof kind { string e164_number = 1; ShortCode short_code = 2; }
      string extension = 3;
    }`,
    "google/type/postal_address": message(
      "PostalAddress",
      "int32 revision, string region_code, string language_code, string postal_code, string sorting_code, string administrative_area, string locality, string sublocality, repeated string address_lines, repeated string recipients, string organization",
    ),
    "google/type/quaternion": message("Quaternion", "double x, double y, double z, double w"),
    "google/type/timeofday": message("TimeOfDay", time),
    "confluent/meta": [
      use("descriptor"),
      message(
        "Meta",
        "string doc, map<string,string> params, repeated string tags, repeated Rule rules",
      ),
      message("Rule", "string name, string doc, string expr, string sql"),
      ...Object.entries(metaTargets).map(
        ([field, target]) =>
          `extend google.protobuf.${target}Options { Meta ${field}_meta = 1088; }`,
      ),
    ].join("\n"),
    "confluent/type/decimal": message("Decimal", "bytes value, uint32 precision, int32 scale"),
    "confluent/type/variant": message("Variant", "bytes metadata, bytes value"),
    "confluent/types/decimal": 'import public "confluent/type/decimal.proto";',
  }),
);

const files = new Map<string, DescFile>();
for (const each of Object.values(pb))
  if ("kind" in each && each.kind === "file") files.set(each.proto.name, each);

/** Throws if `path` is not built in. */
export function builtinFile(path: string): DescFile {
  const known = files.get(path);
  if (known !== undefined) return known;
  const body = definitions.get(path.replace(/\.proto$/, ""));
  if (body === undefined)
    throw new Error(`the import "${path}" is not among the schema's references`);
  const packageName = path.split("/").slice(0, -1).join(".");
  const { file } = compileProto(
    path,
    `syntax = "proto3"; package ${packageName}; ${body}`,
    builtinFile,
  );
  files.set(path, file);
  return file;
}
