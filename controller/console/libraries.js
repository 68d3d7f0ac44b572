// Libraries that only some pages need. They are loaded on first use, so that the other pages stay small.

/** @type {Map<string, Promise<unknown>>} */
const sheets = new Map();

function stylesheet(name) {
  if (!sheets.has(name)) {
    sheets.set(name, new Promise((onload, onerror) => {
      const href = new URL(name, import.meta.url).href;
      // Before the console's own sheet, which overrides it.
      document.head.prepend(Object.assign(document.createElement('link'), { rel: 'stylesheet', href, onload, onerror }));
    }));
  }
  return sheets.get(name);
}

/** A browser does not request a module again after a failure. */
const failed = what => () => {
  throw new Error(`The ${what} could not be loaded. Reload the page.`);
};

export const loadUplot = () => Promise.all([import('./uplot.js'), stylesheet('uplot.css')])
  .then(([module]) => /** @type {any} */ (module.default), failed('chart library'));

export const loadXterm = () => Promise.all([import('./xterm.js'), import('./xterm-fit.js'), stylesheet('xterm.css')])
  .then(([{ Terminal }, { FitAddon }]) => /** @type {any} */ ({ Terminal, FitAddon }), failed('terminal'));

/**
 * xterm.js writes `<style>` elements and `style` attributes, which the content security policy forbids. Until the returned function is
 * called, the elements that it creates make the same changes through the CSS object model, which the policy allows.
 */
export function redirectInlineStyles() {
  const create = document.createElement.bind(document);
  const adopted = new Set();
  const createElement = (name, options) => {
    if (name === 'style') {
      const sheet = new CSSStyleSheet();
      adopted.add(sheet);
      document.adoptedStyleSheets = [...document.adoptedStyleSheets, sheet];
      return Object.defineProperty(create('template'), 'textContent', { set: text => { sheet.replaceSync(text); } });
    }
    const element = create(name, options);
    if (name === 'span') element.setAttribute = setSpanAttribute;
    return element;
  };
  document.createElement = createElement;
  return () => {
    if (document.createElement === createElement) delete document.createElement;
    document.adoptedStyleSheets = document.adoptedStyleSheets.filter(sheet => !adopted.has(sheet));
  };
}

/** @this {HTMLElement} */
function setSpanAttribute(name, value) {
  if (name === 'style') this.style.cssText = value;
  else Element.prototype.setAttribute.call(this, name, value);
}
