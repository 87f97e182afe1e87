// Preact, its hooks, and `html`: templates in place of JSX.
import htm from 'htm';
import { h } from 'preact';

export { Component, createContext, Fragment, h, render } from 'preact';
export * from 'preact/hooks';
export const html = htm.bind(h);
