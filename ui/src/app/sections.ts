import { secretSections } from "../screens/secrets";
import { adminSections } from "../screens/sections";
import type { Section } from "./section";

/** The navigation, in order. */
export const sections: Section[] = [...secretSections, ...adminSections];
