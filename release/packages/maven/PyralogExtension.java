package io.pyralog;

import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * Gives a {@link Pyralog} to each test method or constructor that has such a parameter, and points
 * Spring Boot at it. All tests of a JVM share one node, because Spring caches application contexts
 * across test classes. The node ends with the JVM.
 */
public final class PyralogExtension implements BeforeAllCallback, ParameterResolver {
  private static Pyralog shared;

  private static synchronized Pyralog cluster() {
    if (shared != null) return shared;
    shared = Pyralog.start();
    System.setProperty("spring.kafka.bootstrap-servers", shared.bootstrapServers());
    System.setProperty("spring.kafka.properties.schema.registry.url", shared.registryUrl());
    return shared;
  }

  @Override
  public void beforeAll(ExtensionContext context) {
    cluster();
  }

  @Override
  public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
    return parameter.getParameter().getType() == Pyralog.class;
  }

  @Override
  public Pyralog resolveParameter(ParameterContext parameter, ExtensionContext context) {
    return cluster();
  }
}
