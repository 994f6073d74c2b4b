// CommonJS, because only `require` finds packages through NODE_PATH.
const js = require("@eslint/js");
const globals = require("globals");

const markup = "/^(innerHTML|outerHTML|insertAdjacentHTML|setHTMLUnsafe|createContextualFragment|srcdoc)$/";

module.exports = [
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      eqeqeq: "error",
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-new-func": "error",
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  {
    files: ["src/**"],
    rules: {
      "no-restricted-syntax": ["error", { selector: `Identifier[name=${markup}]`, message: "Build elements with dom.js." }],
    },
  },
  { files: ["tests/**"], languageOptions: { globals: globals.node } },
];
