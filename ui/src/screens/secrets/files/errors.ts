export const DUPLICATE_KEY = "duplicate key. Remove or rename one of the two";

export const lineAt = (text: string, offset: number): number => text.slice(0, offset).split("\n").length;

export const errorAt = (text: string, offset: number, problem: string): Error =>
  new Error(`Line ${lineAt(text, offset)}: ${problem}.`);
