import js from "@eslint/js";
import globals from "globals";

// Patterns are relative to the repository's root.
const PAGES = ["src/**", "sim/**/src/**"];

export default [
  // No pattern makes ESLint take a file without an extension, but a function does.
  { ...js.configs.recommended, files: [() => true] },
  { ignores: PAGES, languageOptions: { globals: globals.node } },
  // The browser tests send functions to the page.
  { files: [...PAGES, "tests/ui/**"], languageOptions: { globals: { ...globals.browser, ...globals.worker } } },
];
