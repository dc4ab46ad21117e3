# A worker with the SDK, whose package is in this folder (README.md).
FROM node:26-slim
WORKDIR /app
COPY package.json tsconfig.json synod-client.tgz ./
COPY src src
RUN npm install ./synod-client.tgz && npm run build && npm prune --omit=dev
USER 65532:65532
ENTRYPOINT ["node", "dist/worker.js"]
