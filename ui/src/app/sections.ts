import { secretSections } from "../screens/secrets";
import type { Section } from "./section";

/** The navigation, in order. */
export const sections: Section[] = [...secretSections];
