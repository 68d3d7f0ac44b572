// CommonJS, so that NODE_PATH finds the packages in the build cache.
const js = require('@eslint/js');
const globals = require('globals');

module.exports = [
  js.configs.recommended,
  { files: ['controller/console/**'], languageOptions: { globals: globals.browser } },
  { ignores: ['controller/console/**'], languageOptions: { globals: globals.node } },
];
