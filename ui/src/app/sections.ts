import type { Section } from "./section";

/** The navigation, in order. */
export const sections: Section[] = [];
