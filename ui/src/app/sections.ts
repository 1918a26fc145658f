import { guidedSection } from "../screens/guided";
import { secretSections } from "../screens/secrets";
import { adminSections } from "../screens/sections";
import { systemSections } from "../screens/system";
import type { Section } from "./section";

/** The navigation, in order. */
export const sections: Section[] = [guidedSection, ...secretSections, ...adminSections, ...systemSections];
