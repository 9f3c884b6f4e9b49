import { execFileSync } from 'node:child_process';
import { chromium } from 'playwright-core';

/**
 * The browser that CHROMIUM names, else Chromium's headless shell. The full Chromium also runs its windows and profiles,
 * which are slower and can block a test. Nothing in it talks to anybody but the page's server.
 */
export function launchBrowser() {
  const executablePath =
    process.env.CHROMIUM ??
    execFileSync('sh', ['-c', 'command -v chromium-headless-shell'], { encoding: 'utf8' }).trim();
  return chromium.launch({
    executablePath,
    // The runner ends a file that has timed out with this signal.
    handleSIGTERM: false,
    args: [
      '--disable-background-networking',
      '--disable-component-update',
      '--disable-gpu',
      '--disable-quic',
      '--disable-sync',
      '--no-first-run',
    ],
  });
}
