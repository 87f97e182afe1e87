// The rules of ESLint for the console and its tests. check.sh runs it in the root of the repository.
import js from '@eslint/js';
import globals from 'globals';

const MARKUP = /^(innerHTML|outerHTML|insertAdjacentHTML|dangerouslySetInnerHTML)$/;
const AS_TEXT = 'Insert data as text, never as markup.';

export default [
  { ignores: ['**/vendor/'] },
  js.configs.recommended,
  {
    rules: {
      eqeqeq: ['error', 'always', { null: 'ignore' }],
      'max-lines': ['error', 600],
      'no-eval': 'error',
      'no-unused-vars': ['error', { ignoreRestSiblings: true }],
      'no-var': 'error',
      'prefer-const': 'error',
    },
  },
  {
    files: ['node/console/{app,libraries}/**'],
    languageOptions: { globals: globals.browser },
    rules: {
      'no-console': 'error',
      'no-restricted-syntax': [
        'error',
        { selector: `Identifier[name=${MARKUP}]`, message: AS_TEXT },
        { selector: 'TemplateElement[value.raw=/innerHTML/i]', message: AS_TEXT },
      ],
    },
  },
  { files: ['node/console/*.js'], languageOptions: { globals: globals.node } },
  // Tests also have functions that run in the page.
  { files: ['tests/**'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
