// CSV for spreadsheets: text never runs as a formula, and numbers keep their values.

const BYTE_ORDER_MARK = "\ufeff"; // without it, Excel does not read UTF-8
const FORMULA = /[\p{White_Space}"]*[=+\-@＝＋－＠]/u.source;
const FORMULA_AT_START = new RegExp(`^${FORMULA}`, "u");
const FORMULA_AFTER_SEPARATOR = new RegExp(`[,;\\t\\r\\n](?=${FORMULA})`, "gu");

// Return a file with these columns of the rows. The cells of the columns in `numeric` are decimal
// numbers. With `decimalComma` they are written as 1,250, and semicolons separate the cells.
export function csv(rows, { columns, numeric, decimalComma }) {
  const line = (cells) => `${cells.join(decimalComma ? ";" : ",")}\r\n`;
  const cell = (column, value) => {
    if (!numeric.includes(column)) return quoted(escapeFormulas(value));
    return decimalComma ? value.replace(".", ",") : value;
  };
  const lines = rows.map((row) => line(columns.map((name) => cell(name, String(row[name] ?? "")))));
  return BYTE_ORDER_MARK + line(columns) + lines.join("");
}

// Other members choose names and symbols, and a spreadsheet runs a cell that begins with = + - or @.
// An apostrophe prevents that, also after the separators at which some locales split a line. The
// rule is that of gossipbook/util/csv_writer.py.
function escapeFormulas(text) {
  const inert = text.replace(FORMULA_AFTER_SEPARATOR, "$&'");
  return FORMULA_AT_START.test(text) ? `'${inert}` : inert;
}

function quoted(text) {
  return /[",;\s]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}
