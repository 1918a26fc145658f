// Runs the UI's file and text functions for test_data_files.py: reads a JSON list of calls, and prints their results.
import { readFileSync } from "node:fs";
import { parseJson, stringifyJson } from "../../ui/src/lib/json";
import { mergePatchOf } from "../../ui/src/screens/secrets/draft";
import { decodeFile, formatFile, formatOfName, parseFile } from "../../ui/src/screens/secrets/files";
import { shellOnlyKeys } from "../../ui/src/screens/secrets/files/dotenv";
import { applyEdit } from "../../ui/src/screens/secrets/text";

const functions = {
  read: (hex, format) => parseFile(decodeFile(Buffer.from(hex, "hex")), format),
  readDotenv: (text) => {
    const notes = [];
    return [parseFile(text, "env", (note) => notes.push(note.toLowerCase())), notes];
  },
  formatFile,
  shellOnlyKeys,
  formatOfName,
  applyEdit,
  mergePatchOf,
};
const results = parseJson(readFileSync(0, "utf8")).map((parameters) => {
  try {
    return { value: functions[process.argv[2]](...parameters) };
  } catch (error) {
    if (error.constructor !== Error) throw error;
    return { error: error.message };
  }
});
process.stdout.write(stringifyJson(results));
