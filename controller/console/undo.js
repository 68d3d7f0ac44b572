// Creating something that takes several requests, without leaving parts of it behind.

import { call } from './api.js';

/**
 * Runs `create`, which adds to `undo` the request that removes each part that it creates. If a request is rejected, the parts are removed in
 * reverse order. If its outcome is unknown or a part cannot be removed, they stay in `undo`, and the error ends with `advice`.
 */
export async function undoOnFailure(undo, create, advice) {
  try {
    const created = await create();
    undo.length = 0;
    return created;
  } catch (fault) {
    const succeeds = ([operation, request]) => call(operation, request).then(() => true, () => false);
    const hadParts = undo.length > 0;
    while (!fault.isPassing && undo.length && await succeeds(undo.at(-1))) undo.pop();
    const note = undo.length || fault.isPassing ? advice : hadParts && 'The parts that were already created have been removed.';
    if (note) fault.message = `${fault.message.replace(/\.?$/, '.')} ${note}`;
    throw fault;
  }
}

/** Handles the error that says that something does not exist. */
export const unlessMissing = instead => fault => {
  if (!/NotFound/.test(fault.name)) throw fault;
  return instead;
};
