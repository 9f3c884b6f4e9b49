// A small cluster for tests: processes on free ports of loopback, with data in a folder that is deleted afterwards.
import { spawn } from 'node:child_process';
import { mkdirSync, mkdtempSync, openSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { findBinary, freePorts } from './narthex.mjs';

const NODES = ['ruler-1', 'ingester-1', 'ingester-2', 'ingester-3', 'store-1', 'querier-1', 'scraper-1'];

export class Cluster {
  folder = mkdtempSync(join(tmpdir(), 'narthex-page-'));
  processes = new Map();
  /** Of the web UI of each node. */
  urls = new Map();

  /** `flags` has more flags for the nodes of a role, and as `all` for every node. */
  static async start({ configuration, files = {}, flags = {} }) {
    const cluster = new Cluster();
    const directory = join(cluster.folder, 'bucket');
    mkdirSync(directory);
    writeFileSync(join(cluster.folder, 'bucket.yml'), JSON.stringify({ type: 'FILESYSTEM', config: { directory } }));
    writeFileSync(join(cluster.folder, 'prometheus.yml'), configuration);
    for (const [name, text] of Object.entries(files)) writeFileSync(join(cluster.folder, name), text);
    const addresses = (await freePorts(2 * NODES.length)).map((port) => `127.0.0.1:${port}`);
    for (const [index, name] of NODES.entries()) {
      const [role, number] = name.split('-');
      const [web, grpc] = addresses.slice(2 * index);
      cluster.launch(name, [
        role,
        `--cluster.control-plane=${addresses[1]}`,
        `--cluster.node-id=${name}`,
        `--cluster.zone=z${number}`,
        `--web.listen-address=${web}`,
        `--grpc.listen-address=${grpc}`,
        `--storage.path=${name}`,
        ...(['ingester', 'store'].includes(role) ? ['--objstore.config-file=bucket.yml'] : []),
        ...(flags.all ?? []),
        ...(flags[role] ?? []),
      ]);
      cluster.urls.set(name, `http://${web}/`);
      if (role === 'querier') cluster.url = `http://${web}/`;
    }
    return cluster;
  }

  launch(name, options) {
    const log = openSync(join(this.folder, `${name}.log`), 'a');
    this.processes.set(name, spawn(findBinary(), options, { cwd: this.folder, stdio: ['ignore', 'ignore', log] }));
  }

  async kill(name) {
    const process = this.processes.get(name);
    if (process.exitCode !== null || process.signalCode !== null) return;
    const ended = new Promise((resolve) => process.once('exit', resolve));
    process.kill('SIGKILL');
    await ended;
  }

  async remove() {
    await Promise.all(NODES.map((name) => this.kill(name)));
    rmSync(this.folder, { recursive: true, force: true });
  }
}
