// A part that did not come leaves the page empty, and a browser does not ask for it twice: then all is loaded again.

const AGAIN_MS = 2000;

addEventListener('load', () => {
  if ('begun' in document.documentElement.dataset) return;
  document.body.textContent = 'Part of the console failed to load. Reloading…';
  setTimeout(() => location.reload(), AGAIN_MS);
});
